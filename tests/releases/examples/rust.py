"""Compiles the Rust examples against today's crates, and runs those that have a `main`."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from examples.released import (
    STAND_INS,
    Example,
    assert_replays,
    cluster,
    numbered,
    read,
    run,
    serving,
)
from harness.ports import free_address
from languages import rust

PAGE = "docs/use/rust.md"
# The other files there, and in crates/client/examples, are benchmarks that no page names.
PAYMENTS, CHECKOUT = (f"crates/idempotency/examples/{it}.rs" for it in ("payments", "checkout"))


def rustc(code: str, folder: Path, *flags: str) -> None:
    (folder / "example.rs").write_text(code)
    run("rustc", "example.rs", *flags, *rust.flags_for(rust.libraries()), cwd=folder)


def check_types(code: str, folder: Path) -> None:
    rustc(code, folder, "--crate-type=lib", "--emit=metadata")


def run_block(code: str, folder: Path) -> None:
    with cluster(folder) as address:
        rustc(code.replace("127.0.0.1:7601", address), folder)
        assert run(folder / "example", cwd=folder) == "invoice for 1\n"


def run_payments(folder: Path) -> None:
    rustc(read(PAYMENTS), folder)
    own = free_address()
    with (
        cluster(folder) as address,
        serving(own, folder / "example", own, cwd=folder, TENURE_ENDPOINTS=address),
    ):
        assert_replays(f"http://{own}/payments", b"500")


def examples() -> Iterator[Example]:
    for name, code in numbered("rust.*", PAGE).items():
        if code.startswith("let "):
            code = (STAND_INS / "service.rs.txt").read_text().replace("BLOCK", code)
        yield Example(name, partial(run_block if "fn main" in code else check_types, code))
    yield Example(PAYMENTS, run_payments)
    yield Example(CHECKOUT, partial(check_types, read(CHECKOUT)))
