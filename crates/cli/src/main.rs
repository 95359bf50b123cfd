//! The binary `tenure`: a node, the command line, and tools that start a whole cluster.
//!
//! The modules form layers. Each uses only those before it (`tests/workspace.rs`):
//!
//! - `common`: flags, the HTTP client, signals, output and backup directories
//! - `admin`: the commands that call a cluster or read its files
//! - `version`: the name of this build
//! - `run`: `tenure run`, which runs a command once
//! - `pki`: certificates, and a cluster's own CA
//! - `server`: `tenure server`, with its settings, TLS, log, audit and traces
//! - `proxy`: `tenure proxy`, with its flags and its file
//! - `init`: makes a secured cluster, and renews its certificates
//! - `kubernetes`: the entry points of the Helm chart's containers
//! - `doctor`: checks a node and its machine
//! - `dev`: clusters on one machine, for `dev`, `demo`, `chaos` and `bench`; and `replay`
//! - `crash_test`: `tenure crash-test`, which crashes a service at each step of a request
//! - `commands`: the list of all commands, and their exit codes

use std::process::ExitCode;

use clap::error::ErrorKind;

use crate::common::output::say;
use crate::common::reply::Story;

/// Faster than the C library's allocator when one thread frees what another has allocated.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

mod admin;
mod commands;
mod common;
mod crash_test;
mod dev;
mod doctor;
mod init;
mod kubernetes;
mod pki;
mod proxy;
mod run;
mod server;
mod version;

fn main() -> ExitCode {
    let cli = match commands::Cli::read() {
        Ok(cli) => cli,
        Err(error) => return refuse(&error),
    };
    match cli.run() {
        Ok(code) => code,
        Err(error) => {
            say(format_args!("tenure: {}", Story(&*error)));
            ExitCode::FAILURE
        }
    }
}

/// Tells of a wrong argument in one line, as of every other error. Help is printed as it is.
fn refuse(error: &clap::Error) -> ExitCode {
    let of_one_argument = [
        ErrorKind::InvalidValue,
        ErrorKind::ValueValidation,
        ErrorKind::InvalidSubcommand,
        ErrorKind::UnknownArgument,
    ];
    if !of_one_argument.contains(&error.kind()) {
        error.exit();
    }
    let text = error.to_string();
    // Where a command follows `--`, the usage is what shows that it was left out.
    let is_wanted = |part: &&str| !part.starts_with("Usage:") || part.contains(" -- ");
    let parts = text.split("\n\n").filter(is_wanted);
    let joined = |part: &str| part.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    say(parts.map(|part| joined(part).replace(" tip: ", "; ")).collect::<Vec<_>>().join(". "));
    ExitCode::from(2)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    /// A block with a page of padding would begin at a random offset in it.
    #[test]
    fn the_allocator_does_not_pad_the_blocks_of_the_cache() {
        let blocks = vec![vec![1_u8; 16_000]; 64];
        assert!(blocks.iter().all(|block| block.as_ptr().addr().is_multiple_of(4096)));
    }
}
