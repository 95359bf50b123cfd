package tenure.spring.web;

import jakarta.servlet.http.HttpServletRequest;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import tenure.internal.Text;

/** The holder's name, which tells an operator to which request a record belongs. */
final class HolderName {
  /** Callers choose the method, so any other text stays out of the name. */
  private static final Set<String> METHODS =
      Set.of("CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE");

  /** Other text could be personal data. */
  private static final Pattern OPAQUE_ID =
      Pattern.compile("(?i)[0-9a-f]{8,64}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}");

  private static final Pattern TRACEPARENT =
      Pattern.compile("[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}(-.*)?");

  private HolderName() {}

  /** {@code PROCESS | METHOD TEMPLATE ID}. It never has the path, which can contain a secret. */
  static String of(String process, String template, HttpServletRequest request) {
    String method = request.getMethod();
    String start = process + " | " + (METHODS.contains(method) ? method : "OTHER");
    String id = requestId(request);
    String end = id.isEmpty() ? "" : " " + id;
    int room = Text.HOLDER_CHARACTERS - start.codePointCount(0, start.length()) - end.length();
    if (room < 0) {
      return process;
    }
    int[] middle = (" " + template).codePoints().limit(room).toArray();
    return start + new String(middle, 0, middle.length).stripTrailing() + end;
  }

  private static String requestId(HttpServletRequest request) {
    String given = request.getHeader("X-Request-Id");
    if (given != null && OPAQUE_ID.matcher(given).matches()) {
      return given;
    }
    Matcher parent = TRACEPARENT.matcher(String.valueOf(request.getHeader("traceparent")));
    return parent.matches() ? parent.group(1) : "";
  }
}
