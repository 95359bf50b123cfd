"""The holder's name of a request, by which an operator finds a stuck record's request."""

import re

from tenure._internal.idempotency.caller import Header

HOLDER_CHARACTERS = 128
_METHODS = ("GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH")
_ID = re.compile(r"(?i)[0-9a-f]{8,64}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_TRACEPARENT = re.compile(r"(?i)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-[0-9a-f]{16}-")


def holder_of(process: str, method: str, template: str | None, header: Header) -> str:
    """``PROCESS | METHOD TEMPLATE ID``. It has no free text of the sender, which may be private."""
    head = f"{process} | {method.upper() if method.upper() in _METHODS else 'OTHER'}"
    request_id = _ID.fullmatch((header("x-request-id") or "").strip())
    trace = _TRACEPARENT.match(header("traceparent") or "")
    tail = f" {request_id[0]}" if request_id else f" {trace[1]}" if trace else ""
    room = HOLDER_CHARACTERS - len(head) - len(tail)
    if room < 0:
        return process
    middle = f" {template}"[:room].rstrip() if template and template.isprintable() else ""
    return head + middle + tail
