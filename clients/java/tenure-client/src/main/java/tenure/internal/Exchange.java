package tenure.internal;

import java.net.ConnectException;
import java.net.UnknownHostException;
import java.net.http.HttpConnectTimeoutException;
import java.nio.channels.UnresolvedAddressException;
import java.security.cert.CertificateException;
import javax.net.ssl.SSLException;
import tools.jackson.databind.JsonNode;

/** What became of one request. */
sealed interface Exchange {
  /** A request whose time was over before it was sent. */
  Failed LATE = new Failed(false, "timed out", false);

  /** Whether a node or a gateway has refused the caller for a rate limit or a permission. */
  boolean isDenial();

  /**
   * An answer. If it was not JSON, {@code body} has only its text, as {@code detail}. {@code
   * region} and {@code leader} are empty if the node did not name them.
   *
   * @param timedOut whether the node's own request timeout has caused an unknown outcome
   * @param certifiedCluster for an anonymous request, the cluster that the TLS peer is a node of,
   *     or empty
   */
  record Answered(
      int status,
      JsonNode body,
      long retryAfter,
      String region,
      String leader,
      boolean timedOut,
      String certifiedCluster)
      implements Exchange {
    /** The response to one command of this batch. */
    Answered part(int itsStatus, JsonNode itsBody) {
      return new Answered(itsStatus, itsBody, 0, region, leader, timedOut, certifiedCluster);
    }

    String code() {
      return Json.textOrEmpty(body, "code");
    }

    /**
     * The pause that the node asks for. The header has only whole seconds, and a place in a batch
     * has none.
     */
    long pause() {
      JsonNode hint = body.path("retry_after_ms");
      return hint.isInt() && hint.intValue() >= 0 ? hint.intValue() * Time.MS : retryAfter;
    }

    boolean isRefused() {
      return Json.textOrEmpty(body, "outcome").equals("refused");
    }

    @Override
    public boolean isDenial() {
      if (code().equals("overloaded")) {
        // The limit on failed logins has no cause.
        return Json.textOrEmpty(body, "cause").equals("rate_limit")
            || Json.textOrEmpty(body, "detail").contains("without a valid credential");
      }
      return status == 401 || status == 403 || status == 429;
    }

    String describe(Address from) {
      String cause = Json.textOrEmpty(body, "cause");
      return from
          + " answered "
          + status
          + " "
          + (code().isEmpty() ? "without a code" : code())
          + (cause.isEmpty() ? "" : " (" + cause + ")");
    }
  }

  /**
   * No answer.
   *
   * @param sent whether a byte of the request may have been written
   * @param isNoHttp whether something accepted the connection, and then did not speak HTTP
   */
  record Failed(boolean sent, String why, boolean isNoHttp, boolean isDenial) implements Exchange {
    Failed(boolean sent, String why, boolean isNoHttp) {
      this(sent, why, isNoHttp, false);
    }

    static Failed of(Exception error) {
      boolean isUnsent = false;
      String why = error.toString();
      for (Throwable cause = error; cause != null; cause = cause.getCause()) {
        why = cause.getMessage() == null ? why : cause.getMessage();
        if (cause instanceof CertificateException) {
          return new Failed(false, "its certificate is not accepted: " + why, false);
        } else if (cause instanceof SSLException
            && why.matches("(?is).*(plaintext connection|unrecognized (ssl|record)).*")) {
          return new Failed(
              false,
              "it does not speak TLS: give http:// in the endpoint, and no ca or credential",
              false);
        } else if (cause instanceof UnresolvedAddressException
            || cause instanceof UnknownHostException) {
          return new Failed(false, "its host name cannot be resolved", false);
        } else if (cause instanceof ConnectException
            || cause instanceof HttpConnectTimeoutException) {
          isUnsent = true;
          why = cause.getMessage() == null ? "connection refused" : why;
        }
      }
      return new Failed(!isUnsent, why, !isUnsent);
    }
  }
}
