"""The paths of a release's Python modules still work: in imports, mypy, PyInstaller and pickles."""

import os
import sys

import pytest

from checkouts import HERE, IS_SHORT, ROOT, TARGET, output, source_of
from nodes import Nodes

PROGRAM = HERE / "python_program.py"
# A class or a function is pickled as its path. Private subclasses of errors reach programs, too.
VALUES = """
import importlib, pickle, sys, tenure

def with_subclasses(kind):
    return [kind, *(it for child in kind.__subclasses__() for it in with_subclasses(child))]

values = {kind.__name__: kind for kind in with_subclasses(tenure.TenureError)}
for path in ("", ".asgi", ".idempotency", ".receipts", ".testing", ".wsgi"):
    module = importlib.import_module("tenure" + path)
    for name in module.__all__:
        if getattr(getattr(module, name), "__module__", "").startswith("tenure"):
            values[f"{path}.{name}"] = getattr(module, name)
values["payload"] = tenure.Payload(b"result", "text/plain")
values["outcome"] = tenure.Ran(values["payload"])
values["error"] = tenure.InvalidArgument("is wrong", "key")
"""
DUMP = "print({name: pickle.dumps(value) for name, value in values.items()})"
LOAD = """
for name, data in eval(sys.argv[1]).items():
    if name in values:
        loaded = pickle.loads(data)
        assert loaded == values[name] or repr(loaded) == repr(values[name]), name
        print(name)
"""


def python(library, *arguments, cwd=ROOT):
    return output(sys.executable, *arguments, cwd=cwd, PYTHONPATH=str(library))


def library_of(release):
    return source_of(release) / "crates/client-python/src"


@pytest.fixture(scope="module")
def released():
    return library_of(os.environ["TENURE_RELEASE"])


@pytest.fixture(scope="module")
def today(tmp_path_factory):
    """The installed package, so that a file or an entry point that the wheel lacks is noticed."""
    folder = tmp_path_factory.mktemp("installed")
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    output(*pip, "install", "--no-build-isolation", f"--target={folder}", ROOT / "clients/python")
    return folder


def test_each_module_from_before_the_private_package_is_found(today):
    library = library_of("0011a56")
    paths = [file.relative_to(library).with_suffix("") for file in library.rglob("*.py")]
    names = [".".join(path.parts).removesuffix(".__init__") for path in paths]
    assert "tenure.errors" in names
    missing = (
        f"from importlib.util import find_spec; print(*(n for n in {names} if not find_spec(n)))"
    )
    assert python(today, "-c", missing).split() == []


def test_a_released_program_passes_mypy(released, today, tmp_path):
    mypy = ["-m", "mypy", "--strict", f"--cache-dir={TARGET}/releases/mypy-paths"]
    for library in (released, today):
        python(library, *mypy, PROGRAM, cwd=tmp_path)
        python(library, *mypy, "-c", "import tenure; tenure.ending.decide", cwd=tmp_path)


@pytest.mark.skipif(IS_SHORT, reason="by design: only a full run builds packages")
def test_a_released_program_runs_after_pyinstaller(today, tmp_path):
    private = "import tenure.keeper\nfrom tenure.idempotency.gate import Gate\n"
    (tmp_path / "main.py").write_text(private + PROGRAM.read_text())
    python(today, "-m", "PyInstaller", "--log-level=ERROR", "main.py", cwd=tmp_path)
    with Nodes(os.environ["TENURE_BIN"], tmp_path, 1) as nodes:
        nodes.start("--bootstrap")
        printed = output(tmp_path / "dist/main/main", nodes.addresses[1][0])
    assert printed.split() == ["Ran(value='release')", "Replayed(value='release')"]


@pytest.mark.parametrize("direction", ["upgrade", "rollback"])
def test_a_pickle_is_read_by_the_other_version(released, today, direction):
    writer, reader = (released, today) if direction == "upgrade" else (today, released)
    pickles = python(writer, "-c", VALUES + DUMP)
    loaded = python(reader, "-c", VALUES + LOAD, pickles).split()
    assert {"outcome", "TransactionOpen", ".fingerprint", ".idempotency.scope_of"} <= set(loaded)
