"""A test for your own application with whole-request receipts, as in Django or FastAPI. It finds a
write, a task or a mail that escapes the request's transaction.

In the test settings only, add ``store`` to the middleware's options. Then send each keyed write of
a logged-in user through ``send_three_times``, one at a time. The tests must really commit.

In Django's test settings::

    TENURE_IDEMPOTENCY["store"] = three_sends.store

A test for Django::

    class OrderTests(ClusterTestCase, TransactionTestCase):
        def test_order(self):
            self.client.force_login(User.objects.create(username="ada"))

            def send(headers):  # opens the upload anew
                return self.client.post("/orders", {"file": BytesIO(b"logo")}, headers=headers)

            response = send_three_times(send, lambda: (Order.objects.count(), len(mail.outbox)))
            self.assertEqual(response.status_code, 201)

In FastAPI, add ``store=three_sends.store`` to the ``Options``. To use a test database, call
``Sessions.configure(bind=test_engine)``, because a session from ``dependency_overrides`` is not
part of the request's transaction::

    def test_order():
        with TestClient(app, headers={"Authorization": "Bearer ada"}) as http:
            send = partial(http.post, "/orders")
            response = send_three_times(send, lambda: (count_orders(), len(queued_tasks)))
        assert response.status_code == 201
"""

import threading
import uuid
from collections.abc import Callable
from typing import Any

from tenure.idempotency import Reply, is_last_word

THREAD_SECONDS = 2
"""The maximum wait for each thread that a request has started."""
IDLE_THREADS = ("AnyIO worker", "asyncio_", "Dummy", "tenure")
"""The frameworks' own threads outlive a request."""

declining = threading.Event()


def store(reply: Reply) -> bool:
    """With whole-request receipts, declining a success rolls its request back."""
    return not declining.is_set() and is_last_word(reply.status)


def send_three_times(send: Callable[..., Any], effects: Callable[[], object]) -> Any:
    """Sends a request with one key: first to be rolled back, then to run, and then to be replayed.

    ``send(headers=...)`` must open any upload anew, because a sent file is at its end. ``effects``
    returns a copy of all that a handler may change, such as rows, queued tasks and sent mails. If
    handlers submit work to a thread pool, ``effects`` must first wait for that work.
    """
    headers = {"Idempotency-Key": str(uuid.uuid4())}

    def send_and_wait() -> Any:
        running = set(threading.enumerate())
        response = send(headers=headers)
        for thread in set(threading.enumerate()) - running:
            if not thread.name.startswith(IDLE_THREADS) and thread.is_alive():
                thread.join(THREAD_SECONDS)
        return response

    before = effects()
    declining.set()
    try:
        send_and_wait()
    finally:
        declining.clear()
    assert effects() == before, "an effect has escaped the receipt"
    response, after = send_and_wait(), effects()
    if is_last_word(response.status_code):
        assert "Idempotent-Replayed" in send_and_wait().headers, "not protected"
        assert effects() == after, "a replay has had an effect"
    return response
