package tenure.spring.web;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import jakarta.servlet.MultipartConfigElement;
import jakarta.servlet.http.Part;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.Charset;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.springframework.http.ContentDisposition;
import org.springframework.util.LinkedCaseInsensitiveMap;

/** Parses a multipart body in memory. A container parses only a body that nobody has read. */
final class Multipart {
  private static final String CRLF = "\r\n";

  private Multipart() {}

  /** The boundary in a {@code Content-Type}, which may be null. Empty if there is none. */
  static String boundary(String contentType) {
    String[] parts = String.valueOf(contentType).split(";", -1);
    if (parts[0].trim().toLowerCase(Locale.ROOT).startsWith("multipart/")) {
      for (String part : parts) {
        String[] parameter = part.trim().split("=", 2);
        if (parameter.length == 2 && parameter[0].equalsIgnoreCase("boundary")) {
          return parameter[1].replaceFirst("^\"(.*)\"$", "$1");
        }
      }
    }
    return "";
  }

  /**
   * The parts that have a name.
   *
   * @param charset that of the parts' header fields
   * @param directory where {@link Part#write} puts a file with a relative name
   * @throws IllegalStateException if a limit is exceeded, in the words by which Spring knows that
   */
  static List<Part> parse(
      byte[] body, String boundary, Charset charset, MultipartConfigElement limits, Path directory)
      throws IOException {
    checkSize("request", body.length, limits.getMaxRequestSize());
    String text = CRLF + new String(body, ISO_8859_1);
    String delimiter = CRLF + "--" + boundary;
    List<Part> parts = new ArrayList<>();
    int start = text.indexOf(delimiter);
    while (start >= 0 && !text.startsWith("--", start + delimiter.length())) {
      int head = text.indexOf(CRLF, start + delimiter.length());
      int blank = head < 0 ? -1 : text.indexOf(CRLF + CRLF, head);
      start = blank < 0 ? -1 : text.indexOf(delimiter, blank + CRLF.length());
      if (start < 0) {
        throw new IOException("the multipart body ends within a part");
      }
      byte[] content = text.substring(Math.min(blank + 4, start), start).getBytes(ISO_8859_1);
      checkSize("part", content.length, limits.getMaxFileSize());
      var headers = headers(new String(text.substring(head, blank).getBytes(ISO_8859_1), charset));
      ContentDisposition disposition = disposition(headers);
      if (disposition.getName() != null) {
        parts.add(new BufferedPart(headers, disposition, content, directory));
      }
    }
    return parts;
  }

  private static void checkSize(String what, long size, long limit) {
    if (limit >= 0 && size > limit) {
      throw new IllegalStateException(
          "the " + what + " exceeds its size limit of " + limit + " bytes");
    }
  }

  private static Map<String, List<String>> headers(String head) {
    Map<String, List<String>> headers = new LinkedCaseInsensitiveMap<>(Locale.ROOT);
    for (String line : head.replaceAll("\r\n[ \t]+", " ").split(CRLF, -1)) {
      String[] field = line.split(":", 2);
      if (field.length == 2) {
        String name = field[0].trim().toLowerCase(Locale.ROOT);
        headers.computeIfAbsent(name, absent -> new ArrayList<>()).add(field[1].trim());
      }
    }
    return headers;
  }

  private static ContentDisposition disposition(Map<String, List<String>> headers)
      throws IOException {
    List<String> values = headers.get("content-disposition");
    try {
      return values == null ? ContentDisposition.empty() : ContentDisposition.parse(values.get(0));
    } catch (IllegalArgumentException e) {
      throw new IOException("a part has a malformed Content-Disposition", e);
    }
  }

  @SuppressWarnings("ArrayRecordComponent") // It is never compared.
  private record BufferedPart(
      Map<String, List<String>> headers,
      ContentDisposition disposition,
      byte[] content,
      Path directory)
      implements Part {
    @Override
    public InputStream getInputStream() {
      return new ByteArrayInputStream(content);
    }

    @Override
    public String getContentType() {
      return getHeader("content-type");
    }

    @Override
    public String getName() {
      return disposition.getName();
    }

    @Override
    public String getSubmittedFileName() {
      return disposition.getFilename();
    }

    @Override
    public long getSize() {
      return content.length;
    }

    @Override
    public void write(String fileName) throws IOException {
      Files.write(directory.resolve(fileName), content);
    }

    @Override
    public void delete() {
      // No file stands behind it.
    }

    @Override
    public String getHeader(String name) {
      return getHeaders(name).stream().findFirst().orElse(null);
    }

    @Override
    public Collection<String> getHeaders(String name) {
      return List.copyOf(headers.getOrDefault(name, List.of()));
    }

    @Override
    public Collection<String> getHeaderNames() {
      return List.copyOf(headers.keySet());
    }
  }
}
