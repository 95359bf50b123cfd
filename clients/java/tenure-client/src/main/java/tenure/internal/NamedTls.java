package tenure.internal;

import java.security.SecureRandom;
import java.util.List;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLContextSpi;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLServerSocketFactory;
import javax.net.ssl.SSLSessionContext;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManager;

/**
 * A context whose handshakes verify one host name, although the URI has an IP address.
 *
 * <p>SNI alone does not ensure this: if a certificate lacks the SNI name, the JDK accepts it for
 * the engine's peer host. So the name is the peer host, too.
 */
final class NamedTls extends SSLContext {
  NamedTls(SSLContext trusting, String name) {
    super(new Engines(trusting, name), trusting.getProvider(), trusting.getProtocol());
  }

  private static final class Engines extends SSLContextSpi {
    private final SSLContext trusting;
    private final String name;

    Engines(SSLContext trusting, String name) {
      this.trusting = trusting;
      this.name = name.replaceFirst("\\.$", "");
    }

    @Override
    protected SSLEngine engineCreateSSLEngine(String ip, int port) {
      return trusting.createSSLEngine(name, port);
    }

    @Override
    protected SSLEngine engineCreateSSLEngine() {
      return trusting.createSSLEngine(name, -1);
    }

    @Override
    protected SSLParameters engineGetDefaultSSLParameters() {
      SSLParameters parameters = trusting.getDefaultSSLParameters();
      parameters.setServerNames(List.of(new SNIHostName(name)));
      return parameters;
    }

    @Override
    protected SSLParameters engineGetSupportedSSLParameters() {
      return trusting.getSupportedSSLParameters();
    }

    @Override
    protected SSLSessionContext engineGetClientSessionContext() {
      return trusting.getClientSessionContext();
    }

    @Override
    protected SSLSessionContext engineGetServerSessionContext() {
      return trusting.getServerSessionContext();
    }

    @Override
    protected void engineInit(KeyManager[] keys, TrustManager[] trust, SecureRandom random) {
      throw new UnsupportedOperationException("the context is already initialized");
    }

    @Override
    protected SSLSocketFactory engineGetSocketFactory() {
      throw new UnsupportedOperationException("a socket would not verify the name");
    }

    @Override
    protected SSLServerSocketFactory engineGetServerSocketFactory() {
      throw new UnsupportedOperationException("the context is for clients");
    }
  }
}
