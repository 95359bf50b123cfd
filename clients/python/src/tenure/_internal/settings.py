"""The arguments of a client: its cluster's addresses, its identity, and its timeouts."""

import os
import ssl
from collections.abc import Callable, Sequence
from typing import Any, TypedDict

from tenure._internal.call import inputs
from tenure._internal.call.credential import find_credential, trust
from tenure._internal.call.route import Route
from tenure._internal.lease.background import LeaseManager
from tenure._internal.lease.deadline import hold_limit
from tenure._internal.lease.ending import Ending
from tenure._internal.receipts import visible
from tenure._internal.value.annotations import parameters_of
from tenure._internal.value.defaults import (
    DIAL_TIMEOUT,
    LEASE,
    RECORD_WITHIN,
    SEND_TIMEOUT,
    TIMEOUT,
    WAIT,
)
from tenure.clock import ClusterClock
from tenure.cluster import CLOSE_TIMEOUT, Cluster, Observer
from tenure.codec import Codec, Json, annotated
from tenure.commands import Duration, Key, seconds
from tenure.errors import InvalidArgument
from tenure.once import Options

Text = str | Callable[..., str]
"""A text, or a function that makes it from the arguments of a decorated function."""

Keyed = Key | Callable[..., Key]
"""A key, or such a function for it."""


class Given(TypedDict, total=False):
    """The options of a call, as the program gave them. The whole object is the key under which the
    checked options are cached, so no option can be missing from the key."""

    lease: Duration
    ttl: Duration | None
    wait: Duration
    timeout: Duration | None
    on_error: Ending | None
    codec: Codec | None
    shrink: Callable[[Any], Any] | None
    max_hold: Duration | None
    join: bool | None
    return_early: bool


class Settings:
    """The base class of :class:`tenure.Client` and :class:`tenure.AsyncClient`, which holds their
    constructor options and failure counters. Use one of those two classes instead."""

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
        record_within: Duration = RECORD_WITHIN,
        strict_results: bool = False,
        close_timeout: Duration = CLOSE_TIMEOUT,
    ) -> None:
        endpoints = endpoints or inputs.variable("TENURE_ENDPOINTS")
        if not endpoints:
            raise InvalidArgument("pass an address, or set TENURE_ENDPOINTS", "endpoints")
        secret, watched_credential = find_credential(credential, credential_file)
        ca = (inputs.variable("TENURE_CA") if ca is None else ca) or None
        is_secured = bool(tls or ca or secret)
        route = Route(
            endpoints,
            follow_leader=follow_leader,
            cluster_id=cluster_id,
            tls=is_secured,
            region=region or inputs.variable("TENURE_REGION"),
        )
        route.credential_file = watched_credential
        if secret is not None and not route.is_encrypted():
            raise InvalidArgument(
                "a credential is not sent over http://: use https://", "endpoints"
            )
        watched_ca = None
        if tls is None and route.is_encrypted():
            tls, watched_ca = trust(ca)
        self.codec: Codec = Json() if codec is None else codec
        visible.follow_libraries()
        self._cluster = Cluster(
            route,
            ClusterClock(),
            holder,
            timeout=seconds(timeout, "timeout"),
            send_timeout=seconds(send_timeout, "send_timeout"),
            dial_timeout=seconds(dial_timeout, "dial_timeout"),
            tls=tls,
            credential=secret,
            ca_file=watched_ca,
            observer=observer,
            record_within=seconds(record_within, "record_within"),
            strict_results=strict_results,
            close_timeout=seconds(close_timeout, "close_timeout"),
        )
        self._keeper = LeaseManager(self._cluster)
        route.probe = self._keeper.probe
        self._cluster.liveness.start = self._cluster.route.home.start = self._keeper.run
        self._latest: tuple[Given | None, Options | None] = None, None
        self._places: dict[tuple[Any, ...], Any] = {}

    @property
    def holder(self) -> str:
        """The display name that other callers and operators see on this client's leases. The
        default is ``hostname:pid``. Setting it affects later acquires."""
        return self._cluster.holder

    @holder.setter
    def holder(self, name: str) -> None:
        """Sets the display name that other callers and operators see on later leases."""
        self._cluster.name = name

    @property
    def read_back_failures(self) -> int:
        """The number of action results that, when this client encoded and decoded them as a check,
        could not be decoded or did not come back equal. Duplicates of those actions get a value
        with other types, or an error. With ``strict_results``, such results raise instead, and are
        not counted."""
        return self._cluster.read_back_failures

    @property
    def fallbacks(self) -> int:
        """The number of HTTP requests that this client's middleware ran without a lease because the
        cluster was unavailable (the ``fallback`` option). Only their SQL receipts protected
        them."""
        return self._cluster.fallbacks

    @property
    def early_return_failures(self) -> int:
        """The number of ``return_early=True`` calls whose result could not be stored after the call
        had returned. Their actions may run again."""
        return self._keeper.pending().failures

    def _options(self, given: Given) -> Options:
        """Checks the options of a call. Most calls have those of the one before."""
        codec, shrink = given.get("codec"), given.get("shrink")
        codec = self.codec if codec is None else codec
        before, options = self._latest
        if options and options.codec is codec and options.shrink is shrink and given == before:
            return options
        on_error, return_early = given.get("on_error"), given.get("return_early", False)
        if on_error not in (None, "release", "abandon", "keep"):
            raise InvalidArgument('must be "release", "abandon" or "keep"', "on_error")
        if return_early not in (True, False):
            raise InvalidArgument("must be True or False", "return_early")
        ttl = given.get("ttl")
        options = Options(
            limits=self._cluster.limits(given.get("timeout"), given.get("wait", WAIT)),
            lease=seconds(given.get("lease", LEASE), "lease"),
            ttl=None if ttl is None else seconds(ttl, "ttl"),
            codec=codec,
            shrink=shrink,
            on_error=on_error,
            max_hold=hold_limit(given.get("max_hold")),
            join=given.get("join"),
            return_early=return_early,
        )
        self._latest = given, options
        return options

    def _codec(
        self, codec: Codec | None, returns: Any, action: Callable[..., Any], for_each: bool = False
    ) -> Codec:
        """The codec of a call: the given one, or the one for the type that is named."""
        if returns is not None and codec is not None:
            raise InvalidArgument("is for the default codec: give only one of them", "returns")
        if returns is not None or codec is not None:
            return Json(returns) if codec is None else codec
        is_default = type(self.codec) is Json and self.codec._returns is Any
        return (is_default and annotated(action, for_each=for_each)) or self.codec


def of_call(given: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    """The value of an option for one call of a decorated function."""
    return given(*args, **kwargs) if callable(given) else given


def require_varying_key(action: Callable[..., Any], key: object, fingerprint: object) -> None:
    """With a constant key, every call of a decorated function would get the first call's result."""
    if callable(key) or callable(fingerprint) or not parameters_of(action) - {"self", "cls"}:
        return
    raise InvalidArgument(
        "is constant, so all calls of this function would share one result, whatever their "
        "arguments: pass a function of the arguments as the key or as the fingerprint",
        "key",
    )


def only_for_decorator(**options: object) -> InvalidArgument:
    """The error for an option that is a function, in a call that has no arguments for it."""
    name = next(name for name, given in options.items() if callable(given))
    return InvalidArgument("a function of arguments is for the decorator", name)
