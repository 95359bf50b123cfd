"""Tests that this client reads settings as all clients do."""

import json
from pathlib import Path

import pytest

from tenure import Client, InvalidArgument
from tenure._internal.call import inputs
from tenure._internal.call.credential import find_credential
from tenure._internal.call.route import parse

TABLE = Path(__file__).parents[3] / "crates" / "api" / "tests" / "input.json"
CASES = json.loads(TABLE.read_text())


def test_lists_have_any_usual_separator() -> None:
    for given, expected in CASES["lists"]:
        assert inputs.items(given) == expected


def test_an_address_is_read_or_refused_with_the_cause() -> None:
    for given, expected, is_https in CASES["addresses"]:
        assert (parse(given).authority, parse(given).tls) == (expected, is_https)
    for given, cause in CASES["not_addresses"]:
        with pytest.raises(InvalidArgument, match=cause) as refused:
            Client(given)
        assert "secret" not in str(refused.value)


def test_a_file_is_read_as_editors_save_it_or_refused_with_the_line() -> None:
    for given, expected in CASES["files"]:
        assert inputs.text(bytes.fromhex(given)) == expected
    for given, line in CASES["not_text"]:
        with pytest.raises(ValueError, match=f"line {line} "):
            inputs.text(bytes.fromhex(given))
    for given, expected in CASES["pem"]:
        assert inputs.pem(given.encode()) == expected


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_credential_is_read_as_it_was_saved(encoding: str, tmp_path: Path) -> None:
    (tmp_path / "credential").write_bytes("tnr_a_b\r\n".encode(encoding))
    assert find_credential(None, tmp_path / "credential")[0] == "tnr_a_b"
    assert find_credential("tnr_a_b\n", None) == ("tnr_a_b", None)


def test_a_duration_with_a_unit_is_refused_by_its_name() -> None:
    with pytest.raises(InvalidArgument, match="timeout: must be a number of seconds"):
        Client("a:1", timeout="30s")  # type: ignore[arg-type]
