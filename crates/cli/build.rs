//! Names the build by its release number and its commit. Only the binary has this script, so a new
//! commit recompiles no library.

use std::env;
use std::path::Path;
use std::process::Command;

/// Fixed, so that all clones give a commit the same name.
const COMMIT_DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed=TENURE_COMMIT");
    let given = env::var("TENURE_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(head).unwrap_or_default();
    if !commit.chars().all(|digit| digit.is_ascii_hexdigit()) {
        println!("cargo::error=TENURE_COMMIT must be a commit hash, not {commit:?}");
        return;
    }
    let commit = commit.get(..COMMIT_DIGITS).unwrap_or(&commit);
    let plus = if commit.is_empty() { "" } else { "+" };
    println!("cargo::rustc-env=BUILD_NAME={}{plus}{commit}", env!("CARGO_PKG_VERSION"));
}

/// None outside of a checkout, and without git.
fn head() -> Option<String> {
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD", "reftable"].into_iter().chain(branch.as_deref()) {
        let path = git(&["rev-parse", "--git-path", name])?;
        // For cargo, a missing file has always changed.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--verify", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    // Sources that were unpacked inside another repository must not get its commit.
    let output = Command::new("git").arg("--git-dir=../../.git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
