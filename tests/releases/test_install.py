"""Each client installs outside the checkout, and then runs an action once.

A git URL names the last commit, not the working tree.
"""

import os
import re
import shutil
import subprocess
import sys
import zipfile

import pytest

from checkouts import IS_SHORT, ROOT, TARGET
from nodes import Nodes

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
JAVA = """
import tenure.*;

class Main {
  public static void main(String[] arguments) {
    try (Tenure tenure = Tenure.connect()) {
      for (int time = 0; time < 2; time++) {
        Outcome<String> outcome = tenure.once(Name.of("installed", "java"), String.class, lease -> {
          System.out.println("ran");
          return "sent";
        });
        System.out.println(outcome.value());
      }
    }
  }
}
"""
SPRING = """
package outside;

import java.time.*;
import net.javacrumbs.shedlock.core.*;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import tenure.spring.Idempotent;
import tenure.testing.TestCluster;

@EnableAutoConfiguration
public class Main {
  @Idempotent(scope = "installed", key = "#p0")
  public String send(String key) {
    System.out.println("ran");
    return "sent";
  }

  public static void main(String[] arguments) {
    try (var cluster = TestCluster.start();
        var context = SpringApplication.run(
            Main.class,
            "--tenure.endpoints=" + cluster.endpoints().get(0),
            "--tenure.shedlock.scope=installed-jobs",
            "--spring.main.banner-mode=off",
            "--logging.level.root=warn")) {
      var job = new LockConfiguration(Instant.now(), "job", Duration.ofHours(1), Duration.ZERO);
      for (int time = 0; time < 2; time++) {
        System.out.println(context.getBean(Main.class).send("spring"));
        System.out.println(context.getBean(LockProvider.class).lock(job).isPresent());
      }
    }
  }
}
"""
POM = """
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId><artifactId>outside</artifactId><version>1</version>
  <dependencies>{}</dependencies>
</project>
"""
DEPENDENCY = """
<dependency>
  <groupId>tenure</groupId><artifactId>{}</artifactId><version>0-installed</version>
</dependency>
"""
QUICK_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
MAVEN = ["env", f"MAVEN_OPTS={' '.join(QUICK_JVM)}", "mvn", "--batch-mode", "--quiet"]
ONCE = "ran\nsent\nsent\n"

slow = pytest.mark.skipif(IS_SHORT, reason="it builds the client and its dependencies again")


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


@slow
@pytest.mark.parametrize("source", ["wheel", "clients/python"])
def test_python(run, tmp_path, source):
    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    package = f"git+{ROOT.as_uri()}#subdirectory={source}"
    if source == "wheel":
        run(*pip, "wheel", "--no-build-isolation", ROOT / "clients/python")
        [package] = tmp_path.glob("*.whl")
    run(*pip, "install", "--no-build-isolation", "--target=.", package)
    assert list(tmp_path.glob("tenure-*.dist-info/**/LICENSE"))
    assert run(sys.executable, "-S", "-c", PYTHON, source) == ONCE


@slow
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


@slow
def test_typescript_inside_an_application_leaves_its_compiler(run, tmp_path):
    """npm also installs the development dependencies of such a folder, beside the application's."""
    run("git", "clone", "--quiet", ROOT, "clone")
    shutil.copytree(tmp_path / "clone/clients/typescript", tmp_path / "vendor/tenure")
    (tmp_path / "package.json").write_text('{"devDependencies": {"typescript": "5.9.3"}}')
    run("npm", "install", "--silent")
    run("npm", "install", "--silent", "./vendor/tenure")
    assert run("node_modules/.bin/tsc", "--version") == "Version 5.9.3\n"
    (tmp_path / "main.mjs").write_text(JAVASCRIPT)
    assert run("node", "main.mjs", "vendored") == ONCE


@slow
@pytest.mark.parametrize("source", ["folder", "git"])
def test_go(run, tmp_path, source):
    """Runs the commands of the manual. For its git URL, git is sent to this checkout."""
    page = (ROOT / "docs/use/go.md").read_text()
    edits = re.findall(r"(?m)^    (go mod edit .*\n.*)$", page)
    [edit] = [edit for edit in edits if (".git/" in edit) == (source == "git")]
    commit = run("git", "-C", ROOT, "rev-parse", "HEAD").strip()
    (tmp_path / "main.go").write_text(GO)
    (tmp_path / "gitconfig").touch()
    script = [
        f"export GIT_CONFIG_GLOBAL={tmp_path}/gitconfig",
        f"git config --global url.{ROOT.as_uri()}.insteadOf https://git.invalid/tenure",
        "export GOPRIVATE=git.invalid",
        "go mod init outside",
        edit.replace("../tenure", str(ROOT)).replace("@main", f"@{commit}"),
        "go mod tidy",
        f"go run . go-{source}",
    ]
    script = [line.replace("git.example.com/team", "git.invalid") for line in script]
    assert run("bash", "-ec", "\n".join(script)) == ONCE


@slow
def test_rust(run, tmp_path):
    run("cargo", "init", "--quiet", "--vcs=none", "--name=outside")
    with (tmp_path / "Cargo.toml").open("a") as manifest:
        manifest.write(f'tenure-client = {{ git = "{ROOT.as_uri()}" }}\n')
        manifest.write("[profile.dev]\ndebug = false\n")
    # The same versions of the other crates, so that a new one cannot fail this test.
    shutil.copy(ROOT / "Cargo.lock", tmp_path)
    (tmp_path / "src/main.rs").write_text(RUST)
    assert run("cargo", "run", "--quiet", f"--target-dir={TARGET}/outside") == ONCE


@pytest.fixture(scope="module")
def installed_jars(tmp_path_factory):
    clone = tmp_path_factory.mktemp("clone")
    subprocess.check_call(["git", "clone", "--quiet", ROOT, clone])
    source = clone / "clients/java"
    # Under a version of its own, so that it replaces no jar that the user has installed.
    version = re.search("<version>[^<]+<", (source / "pom.xml").read_text())[0]
    for pom in source.rglob("pom.xml"):
        pom.write_text(pom.read_text().replace(version, "<version>0-installed<"))
    subprocess.check_call([*MAVEN, "-f", source, "-Dmaven.test.skip", "install"])
    shutil.rmtree(clone)


@slow
@pytest.mark.usefixtures("installed_jars")
@pytest.mark.parametrize(
    ("artifacts", "program", "main", "output"),
    [
        pytest.param(["tenure-client"], JAVA, "Main", ONCE, id="client"),
        pytest.param(
            ["tenure-spring-boot-starter", "tenure-shedlock", "tenure-testing"],
            SPRING,
            "outside.Main",
            "ran\nsent\ntrue\nsent\nfalse\n",
            id="spring",
        ),
    ],
)
def test_java(run, tmp_path, artifacts, program, main, output):
    (tmp_path / "pom.xml").write_text(POM.format("".join(map(DEPENDENCY.format, artifacts))))
    (tmp_path / "Main.java").write_text(program)
    plugin = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0"
    run(*MAVEN, f"{plugin}:copy-dependencies", "-DoutputDirectory=jars")
    for artifact in artifacts:
        with zipfile.ZipFile(tmp_path / f"jars/{artifact}-0-installed.jar") as content:
            assert "META-INF/LICENSE" in content.namelist()
    run("javac", *(f"-J{flag}" for flag in QUICK_JVM), "-cp", "jars/*", "-d", ".", "Main.java")
    assert run("java", *QUICK_JVM, "-cp", ".:jars/*", main) == output
