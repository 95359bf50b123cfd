package tenure.spring.web;

import jakarta.servlet.http.HttpServletRequest;
import java.util.Collection;
import java.util.List;
import org.springframework.util.PatternMatchUtils;
import tenure.InvalidArgumentException;

/** Whole paths, in which {@code *} matches any characters. */
record PathPatterns(List<String> patterns) {
  static final PathPatterns NONE = new PathPatterns(List.of());

  /** Refuses a pattern that can match no path, because its setting would silently not apply. */
  static PathPatterns parse(String setting, Collection<String> paths) {
    for (String path : paths) {
      if (!path.startsWith("/") && !path.startsWith("*")) {
        throw new InvalidArgumentException(
            setting, "takes paths, such as /login or /auth/*, not " + path);
      }
    }
    return new PathPatterns(List.copyOf(paths));
  }

  boolean match(HttpServletRequest request) {
    return patterns.stream()
        .anyMatch(path -> PatternMatchUtils.simpleMatch(path, request.getRequestURI()));
  }
}
