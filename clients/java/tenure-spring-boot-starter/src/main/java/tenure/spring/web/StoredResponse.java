package tenure.spring.web;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import tenure.Payload;
import tenure.spring.web.HandlerResponse.Header;

/**
 * A response as a payload, in the format that the middleware of every language shares. The payload
 * has the response's body and media type. Its attributes are {@code http-response} (the version of
 * the format), {@code status}, and either {@code fields} (a line for each) or {@code not-kept}
 * (why).
 */
final class StoredResponse {
  /** The limit for all attributes of a payload, less room for the others. */
  private static final int MAX_FIELDS_BYTES = 16 * 1024 - 256;

  private static final Set<String> ATTRIBUTES =
      Set.of("http-response", "status", "fields", "not-kept");
  private static final Pattern TYPE = Pattern.compile("[!-~]([\\t -~]{0,253}[!-~])?");
  private static final Pattern LINE =
      Pattern.compile("([!#$%&'*+.^_`|~0-9a-z-]+): ([\\t -~\\x80-\\xff]*)");

  /** A replay is another message on another connection (RFC 9110 sections 6.6.1 and 7.6.1). */
  private static final Set<String> OF_ONE_MESSAGE =
      Set.of(
          "connection",
          "content-length",
          "date",
          "keep-alive",
          "proxy-authenticate",
          "proxy-connection",
          "te",
          "trailer",
          "transfer-encoding",
          "upgrade");

  /** Lines that say where the request ran. Only the proxy writes a path. */
  private static final String HOST = "tenure-host";

  private static final String PATH = "tenure-path";

  private StoredResponse() {}

  /**
   * The payload of a response, without the fields that are named in lower case in {@code unstored}.
   * {@code host} may be null.
   */
  static Payload write(HandlerResponse response, Set<String> unstored, String host) {
    byte[] body = response.body();
    if (body.length > Payload.MAX_BYTES) {
      return notKept(response.status(), "body-too-large");
    }
    Set<String> dropped = new HashSet<>(OF_ONE_MESSAGE);
    dropped.addAll(unstored);
    dropped.addAll(List.of("set-cookie", HOST, PATH));
    for (String name : String.join(",", response.header("connection")).split(",", -1)) {
      dropped.add(name.trim().toLowerCase(Locale.ROOT));
    }
    List<String> types = response.header("content-type");
    String type = types.size() == 1 && TYPE.matcher(types.get(0)).matches() ? types.get(0) : null;
    if (type != null) {
      dropped.add("content-type");
    }
    StringBuilder fields = new StringBuilder();
    for (Header header : response.headers()) {
      // Like the container, send a space for a control character, and no field beyond Latin-1.
      String line = header.name() + ": " + header.value().replaceAll("[\\p{Cntrl}&&[^\\t]]", " ");
      if (!dropped.contains(header.name()) && LINE.matcher(line).matches()) {
        fields.append(line).append('\n');
      }
    }
    if (fields.toString().getBytes(UTF_8).length > MAX_FIELDS_BYTES) {
      return notKept(response.status(), "fields-too-large");
    }
    if (host != null) {
      fields.append(HOST + ": ").append(host).append('\n');
    }
    return Payload.of(body, type, attributes(response.status(), "fields", fields.toString()));
  }

  /** The payload of a request that is done, and whose response is not stored. */
  static Payload notKept(int status, String why) {
    return Payload.of(new byte[0], null, attributes(status, "not-kept", why));
  }

  static boolean isKept(Payload payload) {
    return !payload.attributes().containsKey("not-kept");
  }

  private static Map<String, String> attributes(int status, String name, String value) {
    return Map.of("http-response", "1", "status", Integer.toString(status), name, value);
  }

  /**
   * The response in a record's payload, which is null if an operator gave none. It is refused if it
   * was stored under another name than {@code host}, unless that is null.
   */
  static HandlerResponse read(Payload payload, String host) throws Refusal {
    if (payload == null || payload.isMark() || isEmpty(payload)) {
      throw new Refusal(Code.RESPONSE_NOT_KEPT);
    }
    Map<String, String> attributes = payload.attributes();
    require("1".equals(attributes.get("http-response")));
    require(ATTRIBUTES.containsAll(attributes.keySet()));
    require(attributes.getOrDefault("status", "").matches("[1-9]\\d\\d"));
    int status = Integer.parseInt(attributes.get("status"));
    if (attributes.containsKey("not-kept")) {
      throw Refusal.notKept(status);
    }
    require(attributes.containsKey("fields"));
    List<Header> headers = new ArrayList<>();
    if (payload.type() != null) {
      headers.add(new Header("content-type", payload.type()));
    }
    for (String line : attributes.get("fields").lines().toList()) {
      Matcher field = LINE.matcher(line);
      require(field.matches());
      headers.add(new Header(field.group(1), field.group(2)));
    }
    var stored = new HandlerResponse(status, headers, payload.body());
    if (host != null && !stored.header(HOST).stream().allMatch(host::equals)) {
      throw new Refusal(Code.RAN_ELSEWHERE);
    }
    return stored.withoutHeaders(HOST, PATH);
  }

  private static boolean isEmpty(Payload payload) {
    return payload.attributes().isEmpty() && payload.type() == null && payload.body().length == 0;
  }

  private static void require(boolean condition) throws Refusal {
    if (!condition) {
      throw new Refusal(Code.RECORD_UNREADABLE);
    }
  }
}
