package tenure.spring.web;

import java.util.Locale;

/** The filter's own answers. Their words are the same in every language. */
enum Code {
  KEY_MISSING(
      400,
      "Idempotency-Key is missing",
      "send an Idempotency-Key that is new for each new request, and the same for its retries"),
  KEY_MALFORMED(400, "Idempotency-Key is malformed", ""),
  BODY_BROKEN(
      400,
      "The request body is truncated",
      "the request was not processed: retry with the same key"),
  UNAUTHENTICATED(
      401,
      "The request's credentials name no principal",
      "the request was not processed: authenticate again, and retry with the same key"),
  NO_PRINCIPAL(
      403,
      "The request has no principal",
      "keys are stored per principal, and this request has no principal"),
  CODING_NOT_ACCEPTED(
      406, "The request already ran, and its response has another content coding", ""),
  IN_PROGRESS(
      409,
      "A request is outstanding for this Idempotency-Key",
      "the request is in progress: retry with the same key to get its response"),
  RESPONSE_NOT_KEPT(
      409,
      "The request already ran, and its response was not kept",
      "the request has completed and is not run again: look up its result in another way"),
  BODY_TOO_LARGE(413, "The request's body is over the limit", ""),
  KEY_REUSED(
      422,
      "Idempotency-Key is already used",
      "the key was used with a different method, path, query or body: use a new key for a new"
          + " request"),
  RAN_ELSEWHERE(
      422,
      "The request already ran under another host name or path",
      "the request is not run again: retry where it was first sent to get its response"),
  RECORD_UNREADABLE(
      500,
      "The record holds no response",
      "the request is not run again: another program or a later version wrote this record"),
  RESPONSE_BROKEN(
      500,
      "The response body is truncated",
      "the request ran in part, and may run again: retry with the same key"),
  INTERNAL(
      500,
      "The service hit an unexpected error",
      "the request was not processed: see the service's log"),
  STORE_UNREACHABLE(
      503,
      "The idempotency key store is unavailable",
      "the request was not processed: retry with the same key"),
  TOO_MANY_RUNNING(
      503,
      "Too many requests are running",
      "the request was not processed: retry later with the same key"),
  SHUTTING_DOWN(
      503,
      "The service is shutting down",
      "the request was not processed: retry later with the same key"),
  LEASE_LOST(
      503,
      "The request was stopped: lease lost",
      "the request ran in part, and may run again: retry with the same key");

  final int status;
  final String title;
  final String detail;

  Code(int status, String title, String detail) {
    this.status = status;
    this.title = title;
    this.detail = detail;
  }

  String text() {
    return name().toLowerCase(Locale.ROOT);
  }

  boolean hasRetryAfter() {
    return status == 503 || this == IN_PROGRESS;
  }

  boolean isRetryable() {
    return hasRetryAfter() || this == BODY_BROKEN || this == RESPONSE_BROKEN;
  }

  boolean hasRun() {
    return this == RESPONSE_BROKEN || this == LEASE_LOST;
  }
}
