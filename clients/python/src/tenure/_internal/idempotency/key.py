"""Reads the header field with the key. The draft asks for a String of RFC 9651, which is in double
quotes. Most clients send the key alone. Both are the same key."""

import re

from tenure._internal.idempotency.problem import Problem
from tenure.commands import PLACEHOLDER_KEYS

KEY_CHARACTERS = 255
"""Longest key of a record."""

_STRING = r'"(?:[ !#-\[\]-~]|\\["\\])*"'
_VALUES = (
    _STRING,
    r"@?-?[0-9]{1,15}",
    r"-?[0-9]{1,12}\.[0-9]{1,3}",
    r"[A-Za-z*][!#$%&'*+.^_`|~0-9A-Za-z:/-]*",
    r":[A-Za-z0-9+/=]*:",
    r"\?[01]",
    r'%"(?:[ !#$&-~]|%[0-9a-f]{2})*"',
)
# Parameters are checked but ignored, because the field defines none.
_ITEM = re.compile(f"({_STRING})(?:; *[a-z*][a-z0-9_.*-]*(?:=(?:{'|'.join(_VALUES)}))?)*")
# A comma is refused, because it is what joins several fields.
_ALONE = re.compile(r'(?:(?![",;])[!-~])*')

_NO_STRING = 'it must be a structured-field string, in double quotes: "8e03978e-40d5"'
_NO_KEY = (
    "it must be one key without spaces, commas, semicolons and quotes, 8e03978e-40d5, or a "
    'structured-field string, "8e03978e-40d5"'
)
_PLACEHOLDER = "it must not be a placeholder for a missing value, such as undefined or null"


def read_key(field: str, is_strict: bool) -> str:
    """The key in a header field. Raises :class:`Problem` if it has none."""
    key = field.strip(" \t")
    if is_strict or key.startswith('"'):
        item = _ITEM.fullmatch(key)
        if item is None:
            raise Problem("key_malformed", _NO_STRING)
        key = re.sub(r"\\(.)", r"\1", item[1][1:-1])
    elif not _ALONE.fullmatch(key):
        raise Problem("key_malformed", _NO_KEY)
    if not 1 <= len(key) <= KEY_CHARACTERS:
        raise Problem("key_malformed", f"it must have 1 to {KEY_CHARACTERS} characters")
    if key.isspace():
        raise Problem("key_malformed", "it must not be blank")
    if key in PLACEHOLDER_KEYS:
        raise Problem("key_malformed", _PLACEHOLDER)
    return key
