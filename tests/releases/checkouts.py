"""The sources of the releases, which come from git, and a cache of what is derived from them."""

import fcntl
import hashlib
import os
import shutil
import subprocess
from collections.abc import Callable
from functools import cache
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TARGET = (ROOT / os.environ.get("CARGO_TARGET_DIR", "target")).resolve()
IS_SHORT = bool(os.environ.get("TENURE_TEST_SHORT"))


def output(*command: str | Path, cwd: Path = ROOT, **variables: str) -> str:
    """What a command prints. It must succeed."""
    environment = {**os.environ, **variables}
    ended = subprocess.run(command, cwd=cwd, env=environment, stdout=subprocess.PIPE, text=True)
    if ended.returncode != 0:
        raise RuntimeError(f"{command[0]} exited with {ended.returncode}:\n{ended.stdout[-9000:]}")
    return ended.stdout


def script(*command: str) -> str:
    """Calls a function of scripts/setup."""
    return output("bash", "-c", 'source scripts/setup; "$@"', "bash", *command)


@cache
def released_binary() -> str:
    """The last release's `tenure`. The first call on a machine builds it."""
    return script("eval", "use_last_release; printenv TENURE_RELEASED_BIN").splitlines()[-1]


def cached(name: str, fill: Callable[[Path], object], *inputs: Path) -> Path:
    """A folder that ``fill`` writes once, and again when one of the input files has changed."""
    digest = hashlib.sha256(b"".join(file.read_bytes() for file in inputs)).hexdigest()
    folder = TARGET / "releases" / (f"{name}-{digest[:12]}" if inputs else name)
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (TARGET / "releases" / f"{name}.lock").open("w") as lock:
        # Another part may be filling it.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / ".complete").exists():
            for stale in [folder, *(TARGET / "releases").glob(f"{name}-{'?' * 12}")]:
                shutil.rmtree(stale, ignore_errors=True)
            folder.mkdir()
            fill(folder)
            (folder / ".complete").touch()
    return folder


def source_of(release: str) -> Path:
    def unpack(folder: Path) -> None:
        archive = subprocess.check_output(["git", "archive", release], cwd=ROOT)
        subprocess.run(["tar", "-x"], cwd=folder, input=archive, check=True)

    return cached(f"{release}/source", unpack)
