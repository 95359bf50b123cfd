"""The credential and the trusted certificates of a client. Their files may change while it runs."""

import logging
import math
import os
import re
import ssl
import stat
import tempfile
from collections.abc import Callable
from pathlib import Path

from tenure import clock
from tenure._internal.call import inputs
from tenure.errors import InvalidArgument

log = logging.getLogger("tenure")

File = str | os.PathLike[str]

CREDENTIAL_INTERVAL = 1.0
"""The minimum time between two reads of a credential file, in seconds."""
_CREDENTIAL = re.compile("tnr_[0-9A-Za-z-]+_[0-9A-Za-z]+")
_WHOLE_CREDENTIAL = re.compile("tnr_[0-9A-Za-z-]+_[0-9A-Za-z]{43}")


class Watched[T]:
    """The last good value of a file. It compares contents, so it also follows a swapped symlink.

    Threads share it without a lock, which a fork could inherit while held. A race costs a read.
    """

    def __init__(
        self, file: File, content: bytes, value: T, parse: Callable[[bytes], T], interval: float
    ) -> None:
        # The process may change its directory.
        self._file = Path(file).absolute()
        self._parse, self._interval = parse, interval
        self._latest: tuple[bytes | None, T] = content, value
        self._read_at, self._changed_at = clock.monotonic(), -math.inf

    def get(self) -> T:
        """The current value."""
        is_recent = clock.monotonic() - self._read_at < self._interval
        return self._latest[1] if is_recent else self._read()

    def has_changed_since(self, moment: float) -> bool:
        """Reads the file now. True if :meth:`get` may have had an older value at ``moment``."""
        self._read()
        return self._changed_at >= moment

    def _read(self) -> T:
        known, value = self._latest
        self._read_at, content = clock.monotonic(), None
        try:
            # A pipe can be read only once, and opening it again may block.
            if not stat.S_ISREG(self._file.stat().st_mode):
                return value
            content = self._file.read_bytes()
            if content != known:
                value, self._changed_at = self._parse(content), clock.monotonic()
        except (OSError, ValueError) as error:
            if content != known:
                log.warning(
                    "%s is not usable, so its previous content stays: %s", self._file, error
                )
        self._latest = content, value
        return value


def find_credential(text: str | None, file: File | None) -> tuple[str | None, Watched[str] | None]:
    """The credential from the arguments or else the environment, and its file if it has one."""
    if text is None and file is None:
        text = inputs.variable("TENURE_CREDENTIAL")
        file = None if text else inputs.variable("TENURE_CREDENTIAL_FILE")
    if text or not file:
        return _checked(text or "", ""), None
    try:
        content = Path(file).read_bytes()
        text = inputs.text(content)
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"cannot be read: {file}: {error}", "credential_file") from None
    if (secret := _checked(text, f", in {file}")) is None:
        return None, None
    if not Path(file).is_file():
        return secret, None
    return secret, Watched(file, content, secret, _changed_credential, CREDENTIAL_INTERVAL)


def _checked(text: str, source: str) -> str | None:
    text = inputs.trim(text)
    if text and not _CREDENTIAL.fullmatch(text):
        raise InvalidArgument(f"must be one line of the form tnr_ID_SECRET{source}", "credential")
    return text or None


def _changed_credential(content: bytes) -> str:
    text = inputs.trim(inputs.text(content))
    if not _WHOLE_CREDENTIAL.fullmatch(text):
        raise ValueError("it is not one whole credential of the form tnr_ID_SECRET")
    return text


def trust(ca: File | None) -> tuple[ssl.SSLContext, Watched[ssl.SSLContext] | None]:
    """TLS that trusts only the certificates of a PEM file, or else those of the system."""
    if ca is None:
        return _context(None, ""), None
    file = Path(ca).absolute()

    def changed(content: bytes) -> ssl.SSLContext:
        text = inputs.pem(content)
        # OpenSSL ignores a block that breaks off in its first line.
        marks = [line for line in text.splitlines() if line.startswith(("-----B", "-----E"))]
        if not marks or not re.fullmatch("-----END [A-Z0-9 ]+-----", marks[-1]):
            raise ValueError("a certificate is incomplete")
        return _context(file, text)

    try:
        content = file.read_bytes()
        context = _context(file, inputs.pem(content))
    except OSError as error:
        raise InvalidArgument(f"{ca} is not a PEM file of certificates: {error}", "ca") from None
    # It is needed only for a new connection, so it is read each time.
    return context, Watched(file, content, context, changed, 0.0) if file.is_file() else None


def _context(file: Path | None, text: str) -> ssl.SSLContext:
    if "-----BEGIN CERTIFICATE" in text and "-----BEGIN TRUSTED" not in text:
        context = ssl.create_default_context(cadata=text)
    elif file is None or file.is_file():
        # OpenSSL reads its own "trusted" form only from a file. An empty text would mean the
        # system's certificates.
        context = ssl.create_default_context(cafile=file)
    else:
        with tempfile.TemporaryDirectory() as folder:
            (copy := Path(folder, "ca.pem")).write_text(text)
            context = ssl.create_default_context(cafile=copy)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    return context
