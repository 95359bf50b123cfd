"""Takes a content coding off a stored response, for a retry that does not accept it."""

import gzip
import importlib
import io
import re
import zlib

from tenure._internal.idempotency.problem import Problem
from tenure.idempotency.stored import Reply

DECODED_BYTES = 32 * 1024 * 1024
"""Most bytes of a decoded body."""
_OF_CODED_BYTES = ("content-encoding", "content-digest", "repr-digest", "digest", "content-md5")


def acceptable(reply: Reply, accept_encoding: str | None) -> Reply:
    """A stored response as a retry accepts it. Raises :class:`Problem` if it cannot be decoded."""
    coding = _name(",".join(value for name, value in reply.fields if name == "content-encoding"))
    if coding not in _DECODERS or not reply.body or _accepts(accept_encoding or "", coding):
        return reply
    try:
        body = _DECODERS[coding](reply.body)
    except Exception:  # noqa: BLE001 - each library has its own errors, and may be missing
        body = None
    if body is None or len(body) > DECODED_BYTES:
        detail = f"the request is not run again: retry with Accept-Encoding: {coding}"
        raise Problem("coding_not_accepted", detail)
    fields = [(name, value) for name, value in reply.fields if name not in _OF_CODED_BYTES]
    return Reply(reply.status, fields, body)


def _name(coding: str) -> str:
    name = coding.strip().lower()
    return "gzip" if name == "x-gzip" else name


def _accepts(field: str, coding: str) -> bool:
    wanted: dict[str, bool] = {}
    for item in field.split(","):
        name, _, weight = item.partition(";")
        wanted.setdefault(_name(name), not re.fullmatch(r"\s*[qQ]=0(\.0*)?\s*", weight))
    return wanted.get(coding, wanted.get("*", False))


def _gzip(body: bytes) -> bytes | None:
    return gzip.GzipFile(fileobj=io.BytesIO(body)).read(DECODED_BYTES + 1)


def _deflate(body: bytes) -> bytes | None:
    decoder = zlib.decompressobj()
    decoded = decoder.decompress(body, DECODED_BYTES + 1)
    return decoded if decoder.eof else None


def _brotli(body: bytes) -> bytes | None:
    decoder = importlib.import_module("brotli").Decompressor()
    decoded: bytes = decoder.process(body, output_buffer_limit=DECODED_BYTES + 1)
    return decoded if decoder.is_finished() else None


def _zstd(body: bytes) -> bytes | None:
    # A Python that was built without libzstd lacks the module.
    file = importlib.import_module("compression.zstd").ZstdFile(io.BytesIO(body))
    return bytes(file.read(DECODED_BYTES + 1))


_DECODERS = {"gzip": _gzip, "deflate": _deflate, "br": _brotli, "zstd": _zstd}
