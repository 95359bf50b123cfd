//! Reports a test that this machine cannot run. Test crates include this file with `#[path]`.

use std::fs::File;
use std::io::Write as _;

/// Prints why the current test, or a part of it, is skipped, and appends that to the file in
/// `TENURE_TEST_SKIPS`. Call it on the test's own thread, which has the test's name.
pub(crate) fn report_skip(reason: &str) {
    let thread = std::thread::current();
    let (test, reason) = (thread.name().unwrap(), reason.replace('\n', " "));
    let line = format!("{} {test}: {reason}\n", env!("CARGO_PKG_NAME"));
    // `cargo test` would hide the output of `eprint!`, because the test passes.
    std::io::stderr().write_all(format!("skipped: {line}").as_bytes()).unwrap();
    if let Some(path) = std::env::var_os("TENURE_TEST_SKIPS").filter(|path| !path.is_empty()) {
        let mut file = File::options().create(true).append(true).open(path).unwrap();
        file.write_all(line.as_bytes()).unwrap();
    }
}
