package tenure;

import static org.assertj.core.api.Assertions.assertThat;

import java.nio.file.Path;
import java.security.KeyStore;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;

/** A self-signed certificate, and the context of a server that has its key. */
record Certificate(String pem, SSLContext server) {
  private static final char[] PASSWORD = "password".toCharArray();

  /** {@code subject} has alternative names, such as {@code ip:127.0.0.1}. */
  static Certificate make(Path folder, String alias, String subject) throws Exception {
    List<String> command = new ArrayList<>();
    command.add(Path.of(System.getProperty("java.home"), "bin", "keytool").toString());
    command.addAll(List.of("-J-XX:TieredStopAtLevel=1", "-genkeypair", "-keyalg", "EC"));
    command.addAll(List.of("-alias", alias, "-dname", "CN=" + alias, "-ext", "san=" + subject));
    command.addAll(List.of("-keystore", alias, "-storepass", new String(PASSWORD)));
    assertThat(new ProcessBuilder(command).directory(folder.toFile()).start().waitFor()).isZero();

    KeyStore store = KeyStore.getInstance(folder.resolve(alias).toFile(), PASSWORD);
    var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    keys.init(store, PASSWORD);
    SSLContext server = SSLContext.getInstance("TLS");
    server.init(keys.getKeyManagers(), null, null);
    String der = Base64.getEncoder().encodeToString(store.getCertificate(alias).getEncoded());
    return new Certificate(
        "-----BEGIN CERTIFICATE-----\n" + der + "\n-----END CERTIFICATE-----\n", server);
  }
}
