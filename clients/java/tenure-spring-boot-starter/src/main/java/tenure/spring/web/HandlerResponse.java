package tenure.spring.web;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * A handler's response, without the header fields that outer filters have set.
 *
 * @param status the HTTP status
 * @param headers the header fields, in order
 * @param body the whole body
 */
@SuppressWarnings("ArrayRecordComponent") // The body is copied, in and out.
public record HandlerResponse(int status, List<Header> headers, byte[] body) {
  /**
   * A header field.
   *
   * @param name its name, which is put in lower case
   * @param value its value
   */
  public record Header(String name, String value) {
    /** Puts the name in lower case. */
    public Header {
      name = name.toLowerCase(Locale.ROOT);
      Objects.requireNonNull(value, "value");
    }
  }

  /** Copies the fields and the body. */
  public HandlerResponse {
    headers = List.copyOf(headers);
    body = body.clone();
  }

  /** A copy of the body. */
  @Override
  public byte[] body() {
    return body.clone();
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof HandlerResponse that
        && status == that.status
        && headers.equals(that.headers)
        && Arrays.equals(body, that.body);
  }

  @Override
  public int hashCode() {
    return Objects.hash(status, headers, Arrays.hashCode(body));
  }

  /** The body, read as UTF-8. */
  public String text() {
    return new String(body, UTF_8);
  }

  /** The values of the fields with this name, in any case. */
  public List<String> header(String name) {
    return headers.stream().filter(h -> h.name.equalsIgnoreCase(name)).map(Header::value).toList();
  }

  /** Returns a copy of the response with one more header. */
  public HandlerResponse withHeader(String name, String value) {
    Stream<Header> all = Stream.concat(headers.stream(), Stream.of(new Header(name, value)));
    return new HandlerResponse(status, all.toList(), body);
  }

  /**
   * Returns a copy of the response without the headers that have one of these names, ignoring case.
   */
  public HandlerResponse withoutHeaders(String... names) {
    Stream<Header> kept =
        headers.stream().filter(h -> Stream.of(names).noneMatch(h.name::equalsIgnoreCase));
    return new HandlerResponse(status, kept.toList(), body);
  }

  /** Returns a copy of the response with another body. */
  public HandlerResponse withBody(byte[] other) {
    return new HandlerResponse(status, headers, other);
  }
}
