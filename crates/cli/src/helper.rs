//! The two processes that `tenure run` and `tenure crash-test` start for each command.
//!
//! They have their own parser, because defining all other commands takes longer than their work.

use std::process::ExitCode;

use clap::{Parser, Subcommand as _};
use tenure_run::exec::{Become, become_command};
use tenure_run::watcher::{WatcherArgs, watch};

use crate::commands::{Threads, block_on};

#[derive(Debug, Parser)]
#[command(name = "tenure")]
pub(crate) enum Helper {
    /// Start a command, and stop it when its lease ends; started by `tenure run`
    Watch(WatcherArgs),
    /// Replace this process by a command that dies with its parent; started by `tenure watch`
    Become(Become),
}

impl Helper {
    /// Reads the arguments of this process. None if they name another command.
    pub(crate) fn read() -> Option<Self> {
        Self::has_subcommand(std::env::args_os().nth(1)?.to_str()?).then(Self::parse)
    }

    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Watch(job) => block_on(Threads::One, watch(job)),
            Self::Become(job) => Ok(become_command(&job)),
        }
    }
}
