package tenure.internal;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.Base64;
import java.util.function.BiFunction;
import java.util.regex.Pattern;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import tenure.InvalidArgumentException;

/** Reads a credential and a CA. No error shows their content. */
public final class Secrets {
  private static final Pattern CREDENTIAL = Pattern.compile("tnr_[0-9A-Za-z-]+_[0-9A-Za-z]+");
  private static final String BEGIN = "-----BEGIN CERTIFICATE-----";
  private static final String END = "-----END CERTIFICATE-----";

  /** A device such as /dev/zero has no end. */
  private static final int FILE_BYTES = 16 * 1024 * 1024;

  private Secrets() {}

  public static String credential(String text) {
    return checked(text, "credential", "must be");
  }

  public static Secret<String> credential(Path file) {
    return load(
        file,
        "credentialFile",
        (content, last) -> {
          String credential = credential(content, file);
          // The beginning of a credential has the form of one, but all secrets have the same
          // length.
          if (last != null && secretLength(credential) < secretLength(last)) {
            throw new InvalidArgumentException("credentialFile", file + " is truncated");
          }
          return credential;
        });
  }

  private static int secretLength(String credential) {
    return credential.length() - credential.lastIndexOf('_');
  }

  private static String credential(byte[] content, Path file) {
    try {
      return checked(Text.ofFile(content), "credentialFile", file + " must have");
    } catch (IllegalArgumentException error) {
      throw new InvalidArgumentException("credentialFile", file + ": " + error.getMessage());
    }
  }

  private static String checked(String text, String field, String must) {
    String credential = Text.trim(text);
    if (!CREDENTIAL.matcher(credential).matches()) {
      throw new InvalidArgumentException(field, must + " one line of the form tnr_ID_SECRET");
    }
    return credential;
  }

  /** Trusts the certificates in a PEM file, and no others. */
  public static Secret<SSLContext> trusting(Path file) {
    return load(
        file,
        "ca",
        (content, last) -> {
          // A bundle that is cut within the first line of a certificate still parses, without that
          // one.
          String lastLine = Text.pem(content).lines().reduce("", (earlier, later) -> later);
          if (last != null && !lastLine.isEmpty() && BEGIN.startsWith(lastLine)) {
            throw new InvalidArgumentException("ca", file + " is truncated");
          }
          return trusting(content, file.toString());
        });
  }

  /** {@code source} names the PEM text in errors. */
  public static SSLContext trusting(byte[] content, String source) {
    String pem = Text.pem(content);
    if (!pem.contains(BEGIN)) {
      throw new InvalidArgumentException("ca", source + " is not a PEM certificate file");
    }
    try {
      KeyStore trusted = KeyStore.getInstance(KeyStore.getDefaultType());
      trusted.load(null, null);
      for (int at = pem.indexOf(BEGIN); at >= 0; at = pem.indexOf(BEGIN, at + 1)) {
        int end = pem.indexOf(END, at);
        String base64 = pem.substring(at + BEGIN.length(), end < 0 ? at + BEGIN.length() : end);
        byte[] der = Base64.getDecoder().decode(base64.replace("\n", ""));
        trusted.setCertificateEntry(
            "ca-" + at,
            CertificateFactory.getInstance("X.509")
                .generateCertificate(new ByteArrayInputStream(der)));
      }
      TrustManagerFactory trust =
          TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      trust.init(trusted);
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(null, trust.getTrustManagers(), null);
      return context;
    } catch (GeneralSecurityException | IOException | IllegalArgumentException error) {
      throw new InvalidArgumentException(
          "ca", source + " has a damaged certificate: " + error.getMessage());
    }
  }

  /** Only a regular file is followed. A pipe gives its content once, and then blocks its reader. */
  private static <T> Secret<T> load(Path file, String field, BiFunction<byte[], T, T> parser) {
    if (!Files.isRegularFile(file)) {
      return Secret.fixed(parser.apply(read(file, field), null));
    }
    return Secret.following(
        () -> {
          if (Files.exists(file) && !Files.isRegularFile(file)) {
            throw new InvalidArgumentException(field, file + " is not a regular file");
          }
          return read(file, field);
        },
        parser);
  }

  private static byte[] read(Path file, String field) {
    try (InputStream content = Files.newInputStream(file)) {
      return content.readNBytes(FILE_BYTES);
    } catch (IOException error) {
      String why =
          error instanceof NoSuchFileException
              ? "no such file"
              : error instanceof AccessDeniedException ? "permission denied" : error.getMessage();
      throw new InvalidArgumentException(field, file + " cannot be read: " + why);
    }
  }
}
