"""Settings as people write them: variables, lists and text files. All clients read them alike."""

import codecs
import os
import re

_AROUND = re.compile(r"\A[\s\ufeff]+|[\s\ufeff]+\Z")
_BETWEEN = re.compile(r"[\s\ufeff,;]")


def trim(value: str) -> str:
    """A single value without the white space and byte order mark around it."""
    return _AROUND.sub("", value)


def variable(name: str) -> str | None:
    """A variable of the environment. An empty one counts as not set."""
    return trim(os.environ.get(name, "")) or None


def items(listed: str) -> list[str]:
    """The items of a list, without the quotes that ``docker --env-file`` leaves in a value."""
    return [item for part in _BETWEEN.split(listed) if (item := part.strip("\"'"))]


def _decoded(file: bytes) -> str:
    """With ``\\n`` for each line end, and U+FFFD for what cannot be decoded."""
    is_wide = file.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return re.sub("\r\n?", "\n", file.decode("utf-16" if is_wide else "utf-8", "replace"))


def text(file: bytes) -> str:
    """The text of a file: UTF-8, or UTF-16 after a byte order mark. Raises ``ValueError``."""
    decoded = _decoded(file)
    if wrong := re.search("[\0\ufffd]", decoded):
        line = decoded.count("\n", 0, wrong.start()) + 1
        raise ValueError(f"line {line} is not UTF-8 text: save the file as UTF-8")
    return re.sub("(?m)^\ufeff+", "", decoded)


def pem(file: bytes) -> str:
    """A PEM file in the strict form, in which OpenSSL skips no block."""
    plain = _decoded(file).encode("ascii", "ignore").decode()
    lines = plain.replace("----------BEGIN ", "-----\n-----BEGIN ").split("\n")
    return "".join(f"{line.strip()}\n" for line in lines if line.strip())
