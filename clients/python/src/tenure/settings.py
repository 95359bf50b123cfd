"""The arguments of a client: its cluster's addresses, its identity, and its timeouts."""

from __future__ import annotations

import os
import re
import socket
import ssl
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Callable, Optional, TypeVar, Union

from tenure.clock import ClusterClock
from tenure.cluster import Cluster, Observer
from tenure.codec import Codec, Json
from tenure.commands import Duration, new_attempt, seconds
from tenure.defaults import DIAL_TIMEOUT, SEND_TIMEOUT, TIMEOUT
from tenure.errors import InvalidArgument
from tenure.once import Options
from tenure.route import Route

Text = Union[str, Callable[..., str]]
"""A text, or a function that makes it from the arguments of a decorated function."""

MaybeText = TypeVar("MaybeText", bound=Optional[str])

_CREDENTIAL = re.compile("tnr_[0-9A-Za-z-]+_[0-9A-Za-z]+")


class Settings:
    """The common part of both clients."""

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        timeout: Duration = TIMEOUT,
        holder: str | None = None,
        send_timeout: Duration = SEND_TIMEOUT,
        dial_timeout: Duration = DIAL_TIMEOUT,
        cluster_id: str | None = None,
        follow_leader: bool = True,
        region: str | None = None,
        codec: Codec | None = None,
        observer: Observer | None = None,
        ca: str | os.PathLike[str] | None = None,
        credential: str | None = None,
        credential_file: str | os.PathLike[str] | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        endpoints = endpoints or os.environ.get("TENURE_ENDPOINTS")
        if not endpoints:
            raise InvalidArgument("give some, or set TENURE_ENDPOINTS", "endpoints")
        secret = find_credential(credential, credential_file)
        ca = (os.environ.get("TENURE_CA") if ca is None else ca) or None
        is_secured = bool(tls or ca or secret)
        route = Route(
            endpoints,
            follow_leader=follow_leader,
            cluster_id=cluster_id,
            tls=is_secured,
            region=region or os.environ.get("TENURE_REGION") or None,
        )
        if secret is not None and not route.is_encrypted():
            raise InvalidArgument(
                "a credential is not sent over http://: use https://", "endpoints"
            )
        if tls is None and route.is_encrypted():
            tls = trust(ca)
        self.holder = f"{socket.gethostname()}:{os.getpid()}"[:128] if holder is None else holder
        self.codec: Codec = Json() if codec is None else codec
        self._cluster = Cluster(
            route,
            ClusterClock(),
            self.holder,
            timeout=seconds(timeout, "timeout"),
            send_timeout=seconds(send_timeout, "send_timeout"),
            dial_timeout=seconds(dial_timeout, "dial_timeout"),
            tls=tls,
            credential=secret,
            observer=observer,
        )
        self._open()

    def _open(self) -> None:
        raise NotImplementedError

    def _options(
        self,
        lease: Duration,
        ttl: Duration | None,
        wait: Duration,
        timeout: Duration | None,
        codec: Codec | None = None,
        shrink: Callable[[Any], Any] | None = None,
    ) -> Callable[[str | None, str | None], Options]:
        """Checks the options of a call. Returns a function that adds fingerprint and attempt."""
        limits = self._cluster.limits(timeout, wait)
        held, kept = seconds(lease, "lease"), None if ttl is None else seconds(ttl, "ttl")
        used = self.codec if codec is None else codec
        return lambda fingerprint, attempt: Options(
            held, kept, limits, used, shrink, fingerprint, attempt or new_attempt()
        )


def find_credential(text: str | None, file: str | os.PathLike[str] | None) -> str | None:
    """The credential of a client, from its arguments or else from the environment."""
    if text is None and file is None:
        text = os.environ.get("TENURE_CREDENTIAL")
        file = None if text else os.environ.get("TENURE_CREDENTIAL_FILE")
    if not text and file:
        try:
            text = Path(file).read_text(encoding="utf-8").strip()
        except (OSError, UnicodeDecodeError) as error:
            raise InvalidArgument(f"cannot be read: {error}", "credential_file") from None
    if not text:
        return None
    if not _CREDENTIAL.fullmatch(text):
        raise InvalidArgument("must be one line of the form tnr_ID_SECRET", "credential")
    return text


def trust(ca: str | os.PathLike[str] | None) -> ssl.SSLContext:
    """TLS that trusts only the certificates of a PEM file, or else those of the system."""
    try:
        context = ssl.create_default_context(cafile=ca)
    except OSError as error:
        raise InvalidArgument(f"{ca} is no PEM file of certificates: {error}", "ca") from None
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    return context


def of_call(
    text: Callable[..., str] | MaybeText, args: tuple[Any, ...], kwargs: dict[str, Any]
) -> str | MaybeText:
    """The text for one call of a decorated function."""
    return text(*args, **kwargs) if callable(text) else text


def fixed(text: Callable[..., str] | MaybeText, name: str) -> MaybeText:
    """Returns the text. It must not be a function, because there are no arguments for it."""
    if callable(text):
        raise InvalidArgument("a function of arguments is for the decorator", name)
    return text
