package tenure.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.security.GeneralSecurityException;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/**
 * The handshake of an RPC port, which tells the node's HTTP address. In all versions of the
 * protocol, both sides send JSON after its length.
 */
final class Handshake {
  static final String ADVICE = "give the address of a node, such as 127.0.0.1:7601";
  static final String EXPECTS_TLS =
      "the node needs TLS: set ca or TENURE_CA, or use https:// in the endpoint";

  /** What a secured node tells a client that connects without TLS. */
  static final String ONLY_TLS = "speaks only TLS";

  private static final byte[] MAGIC = "tenure\r\n".getBytes(UTF_8);
  private static final int FRAME_BYTES = 4096;
  private static final short TLS_ALERT = 0x0315;

  private Handshake() {}

  /** Returns the HTTP address, or throws why there is none. */
  static String ask(Address address, Settings settings)
      throws IOException, GeneralSecurityException {
    int timeoutMs = Math.clamp(Time.millis(settings.dialTimeout()), 1, Integer.MAX_VALUE);
    try (Socket plain = new Socket()) {
      plain.connect(
          address.ip() == null
              ? new InetSocketAddress(address.host(), address.port())
              : new InetSocketAddress(address.ip(), address.port()),
          timeoutMs);
      plain.setSoTimeout(timeoutMs);
      Socket socket =
          address.tls()
              ? secure(plain, address, settings.tls() == null ? null : settings.tls().get())
              : plain;
      socket
          .getOutputStream()
          .write(hello(settings.credential() == null ? null : settings.credential().get()));
      return read(socket.getInputStream());
    }
  }

  private static Socket secure(Socket plain, Address address, SSLContext given)
      throws IOException, GeneralSecurityException {
    SSLContext context = given == null ? SSLContext.getDefault() : given;
    SSLSocket socket =
        (SSLSocket)
            context.getSocketFactory().createSocket(plain, address.host(), address.port(), true);
    SSLParameters parameters = socket.getSSLParameters();
    parameters.setEndpointIdentificationAlgorithm("HTTPS");
    socket.setSSLParameters(parameters);
    return socket;
  }

  /** No other frame follows, so any version of the protocol will do. */
  private static byte[] hello(String credential) {
    ObjectNode hello =
        Json.object().put("role", "client").put("credential", credential).putNull("cluster_id");
    hello.putObject("protocols").put("min", 3).put("max", 65535);
    hello.putObject("build").put("build", "java").put("min", 1).put("max", 65535);
    byte[] frame = Json.write(hello);
    return ByteBuffer.allocate(MAGIC.length + Integer.BYTES + frame.length)
        .order(ByteOrder.LITTLE_ENDIAN)
        .put(MAGIC)
        .putInt(frame.length)
        .put(frame)
        .array();
  }

  private static String read(InputStream from) throws IOException {
    ByteBuffer head =
        ByteBuffer.wrap(from.readNBytes(Integer.BYTES)).order(ByteOrder.LITTLE_ENDIAN);
    if (head.limit() < Integer.BYTES) {
      throw new IOException(
          "it closes connections without responding: if it is not a Tenure node, "
              + ADVICE
              + "; if the node needs TLS, set ca or TENURE_CA");
    }
    if (head.getShort(0) == TLS_ALERT) {
      throw new IOException(EXPECTS_TLS);
    }
    int length = head.getInt(0);
    JsonNode answer =
        length < 0 || length > FRAME_BYTES ? Json.object() : Json.read(from.readNBytes(length));
    if (!answer.isObject() || answer.isEmpty()) {
      throw new IOException("it is not a Tenure node: " + ADVICE);
    }
    if (!answer.has("accepted")) {
      String refusal = answer.propertyNames().iterator().next();
      String reason = Json.textOrEmpty(answer.get(refusal), "reason");
      if (reason.contains(ONLY_TLS)) {
        throw new IOException(EXPECTS_TLS);
      }
      throw new IOException(
          "the node refused the handshake: " + (reason.isEmpty() ? refusal : reason));
    }
    String http = Json.textOrEmpty(answer.get("accepted"), "http");
    if (http.isEmpty()) {
      throw new IOException("this RPC port does not tell the node's HTTP address: give that");
    }
    return http;
  }
}
