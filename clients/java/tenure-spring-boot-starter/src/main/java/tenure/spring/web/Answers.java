package tenure.spring.web;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.HashSet;
import java.util.Objects;
import java.util.Set;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import tenure.CallTracker;
import tenure.Payload;
import tenure.spring.web.HandlerResponse.Header;

/** Sends what no handler has written for one request: a replay or a problem. */
final class Answers {
  private static final Log LOG = LogFactory.getLog(IdempotencyFilter.class);

  /** A handler adds to these. Any other field of a replay replaces that of an outer filter. */
  private static final Set<String> LISTS = Set.of("link", "server-timing", "set-cookie", "vary");

  private final Settings settings;

  final CallTracker tracker;
  private final String route;

  Answers(Settings settings, CallTracker tracker, String route) {
    this.settings = settings;
    this.tracker = tracker;
    this.route = route;
    tracker.route(route);
  }

  void replay(Payload payload, HttpServletRequest request, HttpServletResponse response)
      throws IOException, Refusal {
    String accepted = String.join(",", Collections.list(request.getHeaders("Accept-Encoding")));
    String host = settings.anyHost() ? null : HostName.of(request);
    HandlerResponse stored = ContentCoding.recode(StoredResponse.read(payload, host), accepted);
    count("replayed");
    tracker.end("replayed");
    response.setStatus(stored.status());
    Set<String> present = new HashSet<>(LISTS);
    for (Header header : stored.headers()) {
      if (present.add(header.name())) {
        response.setHeader(header.name(), header.value());
      } else {
        response.addHeader(header.name(), header.value());
      }
    }
    response.setHeader("Idempotent-Replayed", "true");
    send(stored.body(), response);
  }

  void refuse(Refusal refusal, HttpServletResponse response) throws IOException {
    count(refusal.problem.code());
    tracker.end(refusal.problem.code());
    Problem.Body body = shape(refusal.problem.naming(settings.header()));
    response.setStatus(refusal.problem.status());
    response.setContentType(body.contentType());
    if (refusal.code.hasRetryAfter()) {
      Duration left = refusal.leaseLeft == null ? settings.retryAfter() : refusal.leaseLeft;
      long millis = Math.min(left.toMillis(), settings.retryAfter().toMillis());
      response.setHeader("Retry-After", Long.toString(Math.max(1, (millis + 999) / 1000)));
    }
    send(body.bytes(), response);
  }

  void count(String outcome) {
    try {
      settings.listener().accept(route, outcome);
    } catch (RuntimeException e) {
      LOG.warn("the listener has failed", e);
    }
  }

  private Problem.Body shape(Problem problem) {
    try {
      return Objects.requireNonNull(settings.refusal().apply(problem));
    } catch (RuntimeException e) {
      LOG.warn("the callback refusal has failed", e);
      return problem.toJson();
    }
  }

  private static void send(byte[] body, HttpServletResponse response) throws IOException {
    if (body.length > 0) {
      response.setContentLength(body.length);
      response.getOutputStream().write(body);
    }
  }
}
