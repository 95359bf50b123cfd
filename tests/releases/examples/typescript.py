"""Runs the TypeScript client's README and its payment service, and type-checks all examples."""

import json
import re
import tempfile
from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path

from examples.released import (
    Example,
    assert_replays,
    attempt,
    blocks,
    cluster,
    files,
    numbered,
    read,
    run,
    serving,
)
from harness.ports import free_address, split
from languages import typescript
from stored_receipts import Database

CLIENT = "clients/typescript"
README = f"{CLIENT}/README.md"
TRACING = "docs/use/observability.md"
OPTIONS = {"module": "NodeNext", "target": "ESNext", "types": ["node"], "skipLibCheck": True}
CHECKS = {"strict": True, "noImplicitAny": False, "checkJs": True, "noEmit": True}
# The reader's own names, and packages that today's tests do not install.
NOT_OURS = re.compile(r"Cannot find (name |module '(?!tenure\b))")
CONNECT = 'import { Client } from "tenure";\nconst client = new Client();\n'


def readme() -> str:
    """All blocks use the client of the first, and the services of the release's sinks.ts."""
    return "\n".join(
        [read(f"{CLIENT}/tests/sinks.ts"), *blocks(README, "ts"), "await client.close();"]
    )


def sources() -> dict[str, tuple[str, str]]:
    """The file name and the code of each example."""
    programs = files(f"{CLIENT}/examples/**/*.ts", f"{CLIENT}/examples/**/*.mjs")
    found = {path: (Path(path).name, read(path)) for path in programs}
    found[README] = ("readme.ts", readme())
    found[TRACING] = ("tracing.ts", "".join(blocks(TRACING, "ts")))
    for number, (name, block) in enumerate(numbered("js").items()):
        found[name] = (f"block-{number}.mjs", CONNECT + block)
    return found


def compile_in(folder: Path, code: dict[str, str], options: dict[str, bool]) -> list[str]:
    """Returns the errors of tsc."""
    typescript.build()
    typescript.install_into(folder)
    for name, text in code.items():
        (folder / name).write_text(text)
    (folder / "package.json").write_text('{ "type": "module" }')
    config = {"compilerOptions": {**OPTIONS, **options}, "files": list(code)}
    (folder / "tsconfig.json").write_text(json.dumps(config))
    ended = attempt(typescript.FAST_TSC, "--pretty", "false", cwd=folder)
    errors = [line for line in ended.stdout.splitlines() if not line.startswith(" ")]
    assert bool(errors) == bool(ended.returncode), ended.stdout
    assert all(line.partition("(")[0] in code for line in errors), ended.stdout
    return errors


@cache
def type_errors() -> list[str]:
    with tempfile.TemporaryDirectory() as work:
        return compile_in(Path(work), dict(sources().values()), CHECKS)


def check_types(file: str, _: Path) -> None:
    errors = [it for it in type_errors() if it.startswith(f"{file}(") and not NOT_OURS.search(it)]
    assert not errors, "\n".join(errors)


def emit(code: str, folder: Path) -> str:
    assert not compile_in(folder, {"example.ts": code}, {"noCheck": True})
    return "example.js"


def run_readme(folder: Path) -> None:
    with cluster(folder) as address, Database("postgresql") as database:
        code = readme().replace("127.0.0.1:7601,127.0.0.1:7602,127.0.0.1:7603", address)
        variables = {"PGHOST": "127.0.0.1", "PGPORT": database.port, "PGUSER": "tenure"}
        variables |= {"PGDATABASE": database.name, "FILE": "effects.json"}
        printed = run("node", emit(code, folder), cwd=folder, TENURE_ENDPOINTS=address, **variables)
    shown = re.findall(r"(?m)^ *console\.log\(.*\); // (.*)$", code)
    assert shown
    assert set(shown) <= set(printed.splitlines()), printed


def run_payments(folder: Path) -> None:
    program, own = emit(read(f"{CLIENT}/examples/payments.ts"), folder), free_address()
    with cluster(folder) as address:
        variables = {"TENURE_ENDPOINTS": address, "PORT": str(split(own)[1]), "LEDGER": "ledger"}
        with serving(own, "node", program, cwd=folder, **variables):
            assert_replays(f"http://{own}/payments", b'{"cents":990}')


def examples() -> Iterator[Example]:
    yield Example(README, run_readme)
    yield Example(f"{CLIENT}/examples/payments.ts", run_payments)
    for name, (file, _) in sources().items():
        yield Example(f"{name}, types", partial(check_types, file))
