package tenure.spring.web;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.zip.GZIPInputStream;
import java.util.zip.InflaterInputStream;

/** A stored response has the content coding of the first exchange. A retry may not accept it. */
final class ContentCoding {
  private static final int MAX_DECODED_BYTES = 32 * 1024 * 1024;
  private static final Set<String> COMPRESSIONS = Set.of("gzip", "deflate", "br", "zstd");

  private ContentCoding() {}

  /** The stored response for a retry that has this {@code Accept-Encoding}. */
  static HandlerResponse recode(HandlerResponse stored, String accepted) throws Refusal {
    String coding = name(String.join(",", stored.header("content-encoding")));
    if (!COMPRESSIONS.contains(coding) || accepts(accepted, coding) || stored.body().length == 0) {
      return stored;
    }
    try (InputStream decoder = decoder(coding, new ByteArrayInputStream(stored.body()))) {
      byte[] body = decoder.readNBytes(MAX_DECODED_BYTES + 1);
      if (body.length > MAX_DECODED_BYTES) {
        throw new IOException("the decoded body is too large");
      }
      return stored
          .withoutHeaders(
              "content-encoding", "content-digest", "repr-digest", "digest", "content-md5")
          .withBody(body);
    } catch (IOException e) {
      throw new Refusal(
          Code.CODING_NOT_ACCEPTED,
          "the request is not run again: retry with Accept-Encoding: " + coding);
    }
  }

  private static InputStream decoder(String coding, InputStream coded) throws IOException {
    return switch (coding) {
      case "gzip" -> new GZIPInputStream(coded);
      case "deflate" -> new InflaterInputStream(coded);
      default -> throw new IOException("the JDK has no decoder for " + coding);
    };
  }

  private static String name(String coding) {
    String name = coding.trim().toLowerCase(Locale.ROOT);
    return name.equals("x-gzip") ? "gzip" : name;
  }

  private static boolean accepts(String accepted, String coding) {
    boolean acceptsAny = false;
    for (String offer : accepted.split(",", -1)) {
      List<String> parts = Arrays.stream(offer.split(";", -1)).map(ContentCoding::name).toList();
      boolean isWanted = parts.stream().noneMatch(part -> part.matches("q=0*\\.?0*"));
      if (parts.get(0).equals(coding)) {
        return isWanted;
      }
      acceptsAny |= isWanted && parts.get(0).equals("*");
    }
    return acceptsAny;
  }
}
