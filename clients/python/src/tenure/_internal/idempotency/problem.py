"""The middleware's own answers, as RFC 9457 problems. This is the only table of them."""

import json
import math
from typing import NamedTuple

from tenure.idempotency.stored import Reply


class _Row(NamedTuple):
    status: int
    title: str
    detail: str = ""
    retryable: bool = False
    outcome: str = "refused"


_ROWS = {
    "key_missing": _Row(
        400,
        "Idempotency-Key is missing",
        "send an Idempotency-Key that is new for each new request, and the same for its retries",
    ),
    "key_malformed": _Row(400, "Idempotency-Key is malformed"),
    "body_broken": _Row(
        400,
        "The request body is truncated",
        "the request was not processed: retry with the same key",
        retryable=True,
    ),
    "unauthenticated": _Row(
        401,
        "The request's credentials name no principal",
        "the request was not processed: authenticate again, and retry with the same key",
    ),
    "no_principal": _Row(
        403,
        "The request has no principal",
        "keys are stored per principal, and this request has no principal",
    ),
    "coding_not_accepted": _Row(
        406, "The request already ran, and its response has another content coding"
    ),
    "in_progress": _Row(
        409,
        "A request is outstanding for this Idempotency-Key",
        "the request is in progress: retry with the same key to get its response",
        retryable=True,
    ),
    "response_not_kept": _Row(409, "The request already ran, and its response was not kept"),
    "body_too_large": _Row(413, "The request's body is over the limit"),
    "key_reused": _Row(
        422,
        "Idempotency-Key is already used",
        "the key was used with a different method, path, query or body: "
        "use a new key for a new request",
    ),
    "ran_elsewhere": _Row(
        422,
        "The request already ran under another host name or path",
        "the request is not run again: retry where it was first sent to get its response",
    ),
    "record_unreadable": _Row(
        500,
        "The record holds no response",
        "the request is not run again: another program or a later version wrote this record",
    ),
    "response_broken": _Row(
        500,
        "The response body is truncated",
        "the request may have had its effect: retry with the same key",
        retryable=True,
        outcome="unknown",
    ),
    "internal": _Row(500, "Internal error", "the request was not processed: see the service's log"),
    "store_unreachable": _Row(
        503,
        "The idempotency key store is unavailable",
        "the request was not processed: retry with the same key",
        retryable=True,
    ),
    "too_many_running": _Row(
        503,
        "Too many requests are running",
        "the request was not processed: retry with the same key",
        retryable=True,
    ),
    "shutting_down": _Row(
        503,
        "The service is shutting down",
        "the request was not processed: retry with the same key",
        retryable=True,
    ),
    "lease_lost": _Row(
        503,
        "The lease was lost while the request ran",
        "the request may have had its effect: retry with the same key",
        retryable=True,
        outcome="unknown",
    ),
}


class Problem(Exception):
    """A request gets this instead of a handler's response."""

    def __init__(
        self,
        code: str,
        detail: str = "",
        *,
        lease_left: float = math.inf,
        challenge: str = "",
        **more: int,
    ) -> None:
        super().__init__(code)
        row = _ROWS[code]
        self.document = {
            "type": f"urn:tenure:problem:{code}",
            "code": code,
            **row._asdict(),
            **more,
        }
        self.document["detail"] = detail or row.detail
        self._lease_left, self._challenge = lease_left, challenge

    def render(self, header: str, retry_after: float) -> Reply:
        """The response, in a middleware with these settings."""
        document = dict(self.document)
        for name in ("title", "detail"):
            document[name] = document[name].replace("Idempotency-Key", header)
        fields = [("content-type", "application/problem+json")]
        if document["code"] == "in_progress" or document["status"] == 503:
            pause = max(1, math.ceil(min(retry_after, self._lease_left)))
            fields.append(("retry-after", str(pause)))
        if self._challenge:
            fields.append(("www-authenticate", self._challenge))
        return Reply(document["status"], fields, json.dumps(document).encode())
