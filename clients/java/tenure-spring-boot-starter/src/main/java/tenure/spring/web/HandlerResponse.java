package tenure.spring.web;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * An immutable copy of the HTTP response that a handler produced, as the idempotency filter passes
 * it to your callbacks before storing it. Headers that outer filters set are not included.
 *
 * @param status the HTTP status code
 * @param headers the response headers, in order
 * @param body the complete response body
 */
@SuppressWarnings("ArrayRecordComponent") // The body is copied, in and out.
public record HandlerResponse(int status, List<Header> headers, byte[] body) {
  /**
   * One HTTP response header.
   *
   * @param name the header's name, which is converted to lower case
   * @param value the header's value
   */
  public record Header(String name, String value) {
    /** Creates a header, and converts its name to lower case. */
    public Header {
      name = name.toLowerCase(Locale.ROOT);
      Objects.requireNonNull(value, "value");
    }
  }

  /** Creates a response with its own copies of the header list and the body. */
  public HandlerResponse {
    headers = List.copyOf(headers);
    body = body.clone();
  }

  /** Returns a copy of the response body's bytes. */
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

  /** Returns the response body, decoded as UTF-8. */
  public String text() {
    return new String(body, UTF_8);
  }

  /** Returns the values of all response headers with this name, ignoring case, or an empty list. */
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
