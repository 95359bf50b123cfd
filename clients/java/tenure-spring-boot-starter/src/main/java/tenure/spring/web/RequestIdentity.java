package tenure.spring.web;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Pattern;
import tenure.Fingerprints;

/**
 * What makes two requests the same. Records hold these hashes, and the middleware of every language
 * makes them alike, so they must never change.
 *
 * @param target the path with its query, as received
 * @param boundary that of a multipart body, or empty
 */
@SuppressWarnings("ArrayRecordComponent") // It is never compared.
record RequestIdentity(String method, String target, String boundary, byte[] body) {
  boolean isMultipart() {
    return !boundary.isEmpty();
  }

  /** The hash of the request's meaning, of which a boundary is no part. */
  String fingerprint() {
    if (!isMultipart()) {
      return ofBytes();
    }
    String[] pieces = new String(body, ISO_8859_1).split(Pattern.quote("--" + boundary), -1);
    byte[] framed = frame(Arrays.stream(pieces).map(piece -> piece.getBytes(ISO_8859_1)).toList());
    return Fingerprints.sha256(
        frame(List.of(utf8(method), utf8(target), framed, utf8("multipart"))));
  }

  /** The hash of the request as received, which a record may hold instead. */
  String ofBytes() {
    return Fingerprints.sha256(frame(List.of(utf8(method), utf8(target), body)));
  }

  /**
   * The request with the trailing slash of its path added or removed, as after a router's redirect.
   */
  RequestIdentity withOtherSlash() {
    int query = target.indexOf('?');
    String path = query < 0 ? target : target.substring(0, query);
    String other = path.endsWith("/") ? path.substring(0, path.length() - 1) : path + "/";
    return new RequestIdentity(method, other + target.substring(path.length()), boundary, body);
  }

  private static byte[] utf8(String text) {
    return text.getBytes(UTF_8);
  }

  /** Each part follows its length, so that different requests never give the same bytes. */
  private static byte[] frame(List<byte[]> parts) {
    ByteBuffer framed =
        ByteBuffer.allocate(parts.stream().mapToInt(part -> Long.BYTES + part.length).sum());
    parts.forEach(part -> framed.putLong(part.length).put(part));
    return framed.array();
  }
}
