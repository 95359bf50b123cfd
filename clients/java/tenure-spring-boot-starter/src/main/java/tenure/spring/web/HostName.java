package tenure.spring.web;

import jakarta.servlet.http.HttpServletRequest;
import java.util.Locale;

/**
 * The name of the site that a request was sent to, as the middleware of every language reads it.
 */
final class HostName {
  /** So that the line fits into the spare bytes beside a response's fields. */
  private static final int MAX_LENGTH = 200;

  private HostName() {}

  /** Null for an IP address or localhost, which name no site. */
  static String of(HttpServletRequest request) {
    String header = request.getHeader("X-Forwarded-Host");
    String forwarded = header == null ? "" : header.split(",", -1)[0].strip();
    // Not Host: Spring's ForwardedHeaderFilter moves the forwarded name to getServerName.
    String given = forwarded.isEmpty() ? request.getServerName() : forwarded;
    String name =
        given == null ? "" : given.toLowerCase(Locale.ROOT).replaceFirst("\\.?(:[0-9]*)?$", "");
    return name.matches("[a-z0-9._-]+") && !name.matches("localhost|[0-9.]+")
        ? name.substring(0, Math.min(name.length(), MAX_LENGTH))
        : null;
  }
}
