package tenure.spring.web;

import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.web.ErrorResponse;
import org.springframework.web.bind.annotation.ResponseStatus;
import tenure.Cause;
import tenure.internal.spring.Failures;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Which responses are final, and how the lease ends after the others. */
final class Statuses {
  /** These say that the request was not carried out, and ask for it again. */
  private static final Set<Integer> NOT_BEGUN = Set.of(307, 308, 401, 407, 421, 425);

  /** These ask for the request again, and do not say how far it got. */
  private static final Set<Integer> CUT_OFF = Set.of(408, 419, 499, 504);

  private static final String UNAUTHENTICATED =
      "org.springframework.security.core.AuthenticationException";

  private static final String ACCESS_DENIED =
      "org.springframework.security.access.AccessDeniedException";

  private Statuses() {}

  static boolean isFinal(HandlerResponse response) {
    int status = response.status();
    return status >= 200 && status < 500 && status != 429 && causeOf(response) == Cause.FAILED;
  }

  /**
   * Whether an outer filter of Spring Security turns the exception into a 401, a 403 or a login.
   */
  static boolean isDenial(Throwable thrown) {
    return hasCause(thrown, UNAUTHENTICATED) || isAccessDenied(thrown);
  }

  static boolean isAccessDenied(Throwable thrown) {
    return hasCause(thrown, ACCESS_DENIED);
  }

  private static boolean hasCause(Throwable thrown, String className) {
    return Failures.causes(thrown)
        .flatMap(
            it -> Stream.<Class<?>>iterate(it.getClass(), Objects::nonNull, Class::getSuperclass))
        .anyMatch(type -> type.getName().equals(className));
  }

  /**
   * Whether an exception handler's response hides a failure that a retry may not have. A redirect
   * may follow a success, and so may an exception that has such a status itself.
   */
  static boolean hidesFailure(Throwable rendered, int status) {
    return Failures.isRetryable(rendered) || (status < 300 && !carriesSuccess(rendered));
  }

  private static boolean carriesSuccess(Throwable thrown) {
    if (thrown instanceof ErrorResponse response) {
      return !response.getStatusCode().isError();
    }
    var status =
        AnnotatedElementUtils.findMergedAnnotation(thrown.getClass(), ResponseStatus.class);
    return status != null && !status.code().isError();
  }

  /** For a response that is not stored. */
  static Cause causeOf(HandlerResponse response) {
    int status = response.status();
    if (NOT_BEGUN.contains(status)) {
      return Cause.NOT_BEGUN;
    }
    boolean asksForRetry =
        status / 100 == 4
            && status != 429
            && (!response.header("retry-after").isEmpty() || isRetryableRefusal(response));
    return asksForRetry || CUT_OFF.contains(status) ? Cause.CUT_OFF : Cause.FAILED;
  }

  /** A handler may pass on the refusal of another service that uses Tenure. */
  private static boolean isRetryableRefusal(HandlerResponse response) {
    String type = String.join(",", response.header("content-type")).split(";", 2)[0];
    if (!type.strip().equalsIgnoreCase("application/problem+json")) {
      return false;
    }
    try {
      JsonNode problem = JsonMapper.shared().readTree(response.body());
      return problem.path("type").stringValueOpt().orElse("").startsWith("urn:tenure:problem:")
          && problem.path("retryable").booleanValue(false);
    } catch (JacksonException malformed) {
      return false;
    }
  }
}
