"""Each client installs outside the checkout, and then runs an action once.

A git URL names the last commit, not the working tree.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from nodes import Nodes

ROOT = Path(__file__).resolve().parents[2]
PYTHON = """
import sys, tenure
with tenure.Client() as client:
    for _ in range(2):
        print(client.once("installed", sys.argv[1], lambda: print("ran") or "sent").value)
"""
JAVASCRIPT = """
import { Client } from "tenure";
const client = new Client(process.env.TENURE_ENDPOINTS);
for (const _ of [1, 2]) {
  const action = () => (console.log("ran"), "sent");
  console.log((await client.once("installed", process.argv[2], action)).value);
}
"""
RUST = """
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = [std::env::var("TENURE_ENDPOINTS")?];
    let client = tenure_client::Client::builder().endpoints(endpoints).build()?;
    let client = tenure_client::blocking::Client::new(client)?;
    for _ in 0..2 {
        let done = client.once("installed", "rust").run(|_| {
            println!("ran");
            Ok::<_, std::io::Error>("sent".to_owned())
        });
        println!("{}", done?.into_inner());
    }
    Ok(())
}
"""
GO = """
package main

import (
    "context"
    "fmt"
    "os"

    "tenure"
    _ "tenure/tenuregocron"
)

func main() {
    client, err := tenure.NewClient(tenure.Config{})
    if err != nil {
        panic(err)
    }
    defer client.Close()
    send := func(context.Context, *tenure.Lease) (string, error) {
        fmt.Println("ran")
        return "sent", nil
    }
    for range 2 {
        result, err := tenure.Once(context.Background(), client, "installed", os.Args[1], send)
        if err != nil {
            panic(err)
        }
        fmt.Println(result.Value)
    }
}
"""
ONCE = "ran\nsent\nsent\n"


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    with Nodes(os.environ["TENURE_BIN"], tmp_path_factory.mktemp("node"), 1) as nodes:
        nodes.start("--bootstrap")
        yield nodes.addresses[1][0]


@pytest.fixture
def run(endpoint, tmp_path):
    environment = {**os.environ, "TENURE_ENDPOINTS": endpoint}
    return lambda *command: subprocess.check_output(
        command, cwd=tmp_path, env=environment, text=True
    )


@pytest.mark.parametrize("source", ["wheel", "clients/python", "crates/client-python"])
def test_python(run, tmp_path, source):
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    package = f"git+{ROOT.as_uri()}#subdirectory={source}"
    if source == "wheel":
        run(*pip, "wheel", "--no-build-isolation", ROOT / "clients/python")
        [package] = tmp_path.glob("*.whl")
    run(*pip, "install", "--no-build-isolation", "--target=.", package)
    assert list(tmp_path.glob("tenure-*.dist-info/**/LICENSE"))
    assert run(sys.executable, "-S", "-c", PYTHON, source) == ONCE


@pytest.mark.parametrize("source", ["tarball", "folder"])
def test_typescript(run, tmp_path, source):
    run("git", "clone", "--quiet", ROOT, "clone")
    package = "./clone/clients/typescript"
    (tmp_path / "package.json").write_text("{}")
    if source == "tarball":
        run("npm", "pack", "--silent", package)
        [package] = tmp_path.glob("*.tgz")
    run("npm", "install", "--silent", package)
    assert (tmp_path / "node_modules/tenure/LICENSE").exists()
    (tmp_path / "main.mjs").write_text(JAVASCRIPT)
    assert run("node", "main.mjs", source) == ONCE


@pytest.mark.parametrize("source", ["folder", "git"])
def test_go(run, tmp_path, source):
    """Runs the commands of the manual. For its git URL, git is sent to this checkout."""
    page = (ROOT / "docs/use/go.md").read_text()
    edits = re.findall(r"(?m)^    (go mod edit .*)$", page)
    edits = [edit for edit in edits if (".git/" in edit) == (source == "git")]
    assert len(edits) == 2
    commit = run("git", "-C", ROOT, "rev-parse", "HEAD").strip()
    commands = [
        edit.replace("../tenure", str(ROOT)).replace("@main", f"@{commit}") for edit in edits
    ]
    (tmp_path / "main.go").write_text(GO)
    (tmp_path / "gitconfig").touch()
    script = [
        f"export GIT_CONFIG_GLOBAL={tmp_path}/gitconfig",
        f"git config --global url.{ROOT.as_uri()}.insteadOf https://git.invalid/tenure",
        "export GOPRIVATE=git.invalid",
        "go mod init outside",
        *commands,
        "go mod tidy",
        f"go run . go-{source}",
    ]
    script = [line.replace("git.example.com/team", "git.invalid") for line in script]
    assert run("bash", "-ec", "\n".join(script)) == ONCE


def test_rust(run, tmp_path):
    run("cargo", "init", "--quiet", "--vcs=none", "--name=outside")
    with (tmp_path / "Cargo.toml").open("a") as manifest:
        manifest.write(f'tenure-client = {{ git = "{ROOT.as_uri()}" }}\n')
        manifest.write("[profile.dev]\ndebug = false\n")
    # The same versions of the other crates, so that a new one cannot fail this test.
    shutil.copy(ROOT / "Cargo.lock", tmp_path)
    (tmp_path / "src/main.rs").write_text(RUST)
    assert run("cargo", "run", "--quiet") == ONCE
