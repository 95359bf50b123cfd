package tenure.spring.web;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.ServletException;
import jakarta.servlet.ServletInputStream;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.Part;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.charset.Charset;
import java.util.List;
import java.util.Locale;
import java.util.StringJoiner;
import org.springframework.util.LinkedMultiValueMap;
import org.springframework.util.MultiValueMap;

/**
 * The body of a request, read ahead of the handler.
 *
 * @param isRebuilt an outer filter has had the form parsed, as Spring Security does for its CSRF
 *     token. The bytes are then made from the fields, and the handler gets the container's fields.
 */
@SuppressWarnings("ArrayRecordComponent") // It is never compared.
record RequestBody(byte[] bytes, boolean isRebuilt) {
  static RequestBody read(HttpServletRequest request, int limit) throws Refusal {
    checkSize(request.getContentLengthLong(), limit);
    try {
      RequestBody body = new RequestBody(unread(request, limit), false);
      if (body.bytes.length == 0 && isForm(request)) {
        body = new RequestBody(rebuildForm(request), true);
      } else if (body.bytes.length == 0 && hasParts(request)) {
        body = new RequestBody(rebuildParts(request, limit), true);
      }
      if (body.bytes.length == 0 && request.getContentLengthLong() > 0) {
        // All such requests would look the same, and one would get the response to another.
        throw new IllegalStateException("an outer filter has consumed the body of the request");
      }
      checkSize(body.bytes.length, limit);
      return body;
    } catch (IOException | ServletException e) {
      throw new Refusal(Code.BODY_BROKEN);
    }
  }

  private static byte[] unread(HttpServletRequest request, int limit) throws IOException {
    ServletInputStream stream = request.getInputStream();
    boolean isChunked = request.getHeader("Transfer-Encoding") != null;
    boolean wasFinished = isChunked && stream.isFinished();
    byte[] bytes = stream.readNBytes(limit + 1);
    if (wasFinished && bytes.length == 0 && !isForm(request) && !isMultipartForm(request)) {
      throw new IllegalStateException("an outer filter has consumed the body of the request");
    }
    return bytes;
  }

  private static void checkSize(long size, int limit) throws Refusal {
    if (size > limit) {
      throw new Refusal(
          Code.BODY_TOO_LARGE, "the request was not processed: the limit is " + limit + " bytes");
    }
  }

  static boolean isForm(HttpServletRequest request) {
    return hasType(request, "application/x-www-form-urlencoded");
  }

  static boolean isMultipartForm(HttpServletRequest request) {
    return hasType(request, "multipart/form-data");
  }

  private static boolean hasType(HttpServletRequest request, String type) {
    return String.valueOf(request.getContentType()).toLowerCase(Locale.ROOT).startsWith(type);
  }

  private static boolean hasParts(HttpServletRequest request) {
    return isMultipartForm(request) && request.getContentLengthLong() != 0;
  }

  /** The fields of a form or a query. One with a broken escape is left out. */
  static MultiValueMap<String, String> parseForm(String form, Charset charset) {
    MultiValueMap<String, String> fields = new LinkedMultiValueMap<>();
    for (String field : form.split("&", -1)) {
      String[] pair = field.split("=", 2);
      if (!pair[0].isEmpty() && !field.matches("(?s).*%(?!\\p{XDigit}{2}).*")) {
        String value = pair.length == 2 ? URLDecoder.decode(pair[1], charset) : "";
        fields.add(URLDecoder.decode(pair[0], charset), value);
      }
    }
    return fields;
  }

  private static byte[] rebuildForm(HttpServletRequest request) {
    String query = request.getQueryString();
    MultiValueMap<String, String> ofQuery = parseForm(query == null ? "" : query, UTF_8);
    StringJoiner form = new StringJoiner("&");
    request
        .getParameterMap()
        .forEach((name, values) -> {
          // The values of the query come first.
          for (int i = ofQuery.getOrDefault(name, List.of()).size(); i < values.length; i++) {
            form.add(URLEncoder.encode(name, UTF_8) + "=" + URLEncoder.encode(values[i], UTF_8));
          }
        });
    return form.toString().getBytes(UTF_8);
  }

  private static byte[] rebuildParts(HttpServletRequest request, int limit)
      throws IOException, ServletException, Refusal {
    String delimiter = "--" + Multipart.boundary(request.getContentType());
    ByteArrayOutputStream body = new ByteArrayOutputStream();
    for (Part part : request.getParts()) {
      checkSize(body.size() + part.getSize(), limit);
      body.writeBytes((delimiter + "\r\n").getBytes(ISO_8859_1));
      for (String name : part.getHeaderNames()) {
        for (String value : part.getHeaders(name)) {
          body.writeBytes((name + ": " + value + "\r\n").getBytes(UTF_8));
        }
      }
      body.writeBytes("\r\n".getBytes(UTF_8));
      try (InputStream content = part.getInputStream()) {
        content.transferTo(body);
      }
      body.writeBytes("\r\n".getBytes(UTF_8));
    }
    body.writeBytes((delimiter + "--\r\n").getBytes(ISO_8859_1));
    return body.toByteArray();
  }
}
