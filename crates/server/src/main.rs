//! The binary `tenure`: a node, the command line, and tools that start a whole cluster.
//!
//! - `cli`: the commands, their flags and their exit codes
//! - `server`, `config`, `entrance`, `join`, `tls`: a node, its settings and its certificate
//! - `log`, `audit`: the node's log, and the file with its audit
//! - `otlp`, `process`: the node's traces, and its process
//! - `notify`: tells the service manager that the node serves
//! - `doctor`: checks a node's machine
//! - `man`: writes the manual pages
//! - `init`, `pki`: makes a secured cluster, and certificates
//! - `dev_cluster`: a cluster of child processes, for `dev`, `demo` and `bench`
//! - `run`: runs a command once
//! - `bench`: runs the measurements of the crate tenure-bench
//! - `replay`: runs the state machine without a cluster

use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser as _;
use clap::error::ErrorKind;

/// Faster than the C library's allocator when one thread frees what another has allocated.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

mod admin_socket;
mod audit;
mod bench;
mod chaos;
mod cli;
mod config;
mod demo;
mod dev;
mod dev_cluster;
mod dev_test;
mod doctor;
mod entrance;
mod identify;
mod init;
mod join;
mod log;
mod man;
mod notify;
mod otlp;
mod pki;
mod process;
mod replay;
mod run;
mod server;
mod shell;
mod sink;
mod tls;

fn main() -> ExitCode {
    let cli = match cli::Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return refuse(&error),
    };
    match cli.run() {
        Ok(code) => code,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "tenure: {error:#}");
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
    let parts = text.split("\n\n").filter(|part| !part.starts_with("Usage:"));
    let joined = |part: &str| part.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    let _ = writeln!(std::io::stderr(), "{}", parts.map(joined).collect::<Vec<_>>().join(". "));
    ExitCode::from(2)
}
