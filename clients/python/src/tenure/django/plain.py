"""Runs a view that ``receipt_exclude`` has exempted from the whole-request receipt."""

from collections.abc import Callable, Iterable
from typing import Any

from tenure import wsgi
from tenure._internal.idempotency.request_guard import NOT_RECORDED, RequestGuard
from tenure._internal.lease.hold import Holding
from tenure.django import csrf, responses
from tenure.idempotency.stored import Reply
from tenure.threads.client import Client


class PlainView:
    """A view as a WSGI application, so that its response is stored by that middleware's rules. The
    response object is kept, because outer middleware may depend on its class and attributes."""

    def __init__(self, get_response: Callable[[Any], Any], request: Any, holding: Holding) -> None:
        self._get_response, self._request, self._holding = get_response, request, holding
        self.response: Any = None

    def __call__(self, _: wsgi.Environ, start: wsgi.Start) -> Iterable[bytes]:
        response = self.response = self._get_response(self._request)
        self._holding.note_csrf(csrf.is_refusal(self._request, response))
        responses.note_handled_error(self._holding, response)
        start(str(response.status_code), responses.fields_of(response))
        return iter(response) if response.streaming else [response.content]

    def run(self, guard: RequestGuard, client: Client) -> Reply | None:
        """Returns what is sent in place of the view's response, if anything."""
        head: list[Any] = []

        def start(*given: Any) -> None:
            head.extend(given)

        held = wsgi._Response(guard, client, self._holding, is_paused=False)
        body = held.run(self, {"REQUEST_METHOD": self._request.method}, start)
        if body is not held:
            fields = [field for field in head[1] if field[0] != "content-length"]
            return Reply(int(head[0][:3]), fields, b"".join(body))
        if NOT_RECORDED in head[1]:
            self.response[NOT_RECORDED[0]] = NOT_RECORDED[1]
        if self.response.streaming:
            self.response.streaming_content = held
        else:
            held.close()
        return None
