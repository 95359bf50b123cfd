package tenure.internal;

import static java.util.Objects.requireNonNullElse;

import java.net.http.HttpResponse;
import java.security.cert.CertificateParsingException;
import java.security.cert.X509Certificate;
import java.util.Collection;
import java.util.List;
import javax.net.ssl.SSLPeerUnverifiedException;
import javax.net.ssl.SSLSession;

/** Tells a node from a gateway. Only a node's certificate names its cluster. */
final class NodeCertificate {
  private static final int URI_NAME = 6;
  private static final String PEER = "urn:tenure:peer:";

  private NodeCertificate() {}

  /** The ID of the cluster whose node has ended the response's TLS connection, or empty. */
  static String clusterOf(HttpResponse<?> response) {
    return response.sslSession().map(NodeCertificate::names).orElse(List.of()).stream()
        .filter(name -> name.get(0).equals(URI_NAME))
        .map(name -> (String) name.get(1))
        .filter(uri -> uri.startsWith(PEER))
        .map(uri -> uri.substring(PEER.length()))
        .findFirst()
        .orElse("");
  }

  private static Collection<List<?>> names(SSLSession session) {
    try {
      var certificate = (X509Certificate) session.getPeerCertificates()[0];
      return requireNonNullElse(certificate.getSubjectAlternativeNames(), List.of());
    } catch (SSLPeerUnverifiedException | CertificateParsingException unreadable) {
      return List.of();
    }
  }
}
