//! The binary `tenure`: a node, the command line, and tools that start a whole cluster.
//!
//! This crate has the list of `commands` with their exit codes, the `helper` processes, the flags of
//! the `proxy`, and the `version`. The other commands are in the crates `server`, `admin`, `run`,
//! `dev` and `crash-test`.

use std::process::ExitCode;

use clap::error::ErrorKind;
use tenure_command_io::output::say;
use tenure_command_io::reply::Story;

/// Faster than the C library's allocator when one thread frees what another has allocated.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

mod commands;
mod helper;
mod proxy;
mod version;

fn main() -> ExitCode {
    let ended = match helper::Helper::read() {
        Some(helper) => helper.run(),
        None => match commands::Cli::read() {
            Ok(cli) => cli.run(),
            Err(error) => return refuse(&error),
        },
    };
    match ended {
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
