"""Reads a request's body for its fingerprint, and leaves it for the view."""

import hashlib
import io
import json
from typing import Any, cast

from django.core.exceptions import RequestDataTooBig

from tenure._internal.idempotency.problem import Problem
from tenure._internal.idempotency.request_guard import RequestGuard


def read_body(request: Any, guard: RequestGuard) -> bytes:
    """Raises :class:`Problem` for a body that is too large or truncated."""
    length = request.META.get("CONTENT_LENGTH") or ""
    declared = int(length) if length.isascii() and length.isdigit() else 0
    guard.check_size(declared)
    if request._read_started and not hasattr(request, "_body") and hasattr(request, "_files"):
        return _describe_form(request)
    try:
        body = _read(request, guard.options.request_limit)
    except OSError:
        raise Problem("body_broken") from None
    guard.check_size(len(body))
    if len(body) < declared:
        raise Problem("body_broken")
    return body


def _read(request: Any, limit: int) -> bytes:
    try:
        body = request.body
    except RequestDataTooBig:
        if request._read_started:
            raise
        # DATA_UPLOAD_MAX_MEMORY_SIZE does not count files, so the view's own reads decide.
        stream = request._stream
        # A middleware's own stream may lack this method.
        is_seekable = hasattr(stream, "seekable") and stream.seekable()
        if is_seekable:
            stream.seek(0)
        body = stream.read(limit + 1)
        if is_seekable:
            stream.seek(0)
        else:
            request._stream = io.BytesIO(body)
    return cast("bytes", body)


def _describe_form(request: Any) -> bytes:
    """Stands for a multipart body that an earlier middleware has parsed, and so consumed."""
    files = []
    for field, uploads in request.FILES.lists():
        for upload in uploads:
            content, position = hashlib.sha256(), upload.tell()
            for chunk in upload.chunks():
                content.update(chunk)
            upload.seek(position)
            files.append([field, upload.name, content.hexdigest()])
    return json.dumps([list(request.POST.lists()), files]).encode()
