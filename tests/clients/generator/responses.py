"""The responses of a middleware's handler, as the fields that open its gate."""

from runner.judge import Fields

TEXT = {"content-type": "text/plain"}
STREAM = {"status": 200, "headers": TEXT, "send": "stream", "chunks": ["one", "two", "three"]}
RESPONSES: dict[str, Fields] = {
    "plain": {},
    "empty": {"status": 204, "chunks": [], "headers": {"content-type": None}},
    "redirect": {"status": 303, "headers": {"location": "/orders/7"}},
    "file": {"status": 200, "headers": TEXT, "send": "file", "value": "0123456789" * 20_000},
    "compressed": {"status": 200, "headers": TEXT, "value": "0123456789" * 1000},
    "stream": STREAM,
    "compressed stream": STREAM,
    "sized stream": STREAM | {"headers": TEXT | {"content-length": "11"}},
    # These two wait at their gate before the first byte.
    "late stream": STREAM | {"chunks": ["", "one"]},
    "late sized stream": STREAM
    | {"chunks": ["", "one"], "headers": TEXT | {"content-length": "3"}},
}
