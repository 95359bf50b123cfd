//! The jobs that use the backup volume.

use std::fs;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, ensure};

use super::api::Api;
use super::state::{BACKUPS, FOUNDER_VARIABLE, State, UNDECIDED};
use crate::cli::backup::Directory;
use crate::cli::output::{Format, say};
use crate::cli::{backup, restore};

/// The pods write to the ConfigMap at the same time, once each.
const REPORT_ATTEMPTS: usize = 10;

#[derive(Debug, clap::Args)]
pub(super) struct Save {
    dir: PathBuf,
    /// The number of backups that stay
    #[arg(long)]
    keep: NonZeroUsize,
    /// The ConfigMap that `setup` has made
    #[arg(long)]
    config_map: Option<String>,
    #[arg(long, env = FOUNDER_VARIABLE)]
    founder: Option<String>,
}

impl Save {
    pub(super) async fn run(self, format: Format) -> anyhow::Result<ExitCode> {
        if let Some(config_map) = &self.config_map
            && self.founder.as_deref() == Some(UNDECIDED)
        {
            for attempts_left in (0..REPORT_ATTEMPTS).rev() {
                match self.report(config_map).await {
                    Ok(()) => break,
                    Err(error) if attempts_left == 0 => say(format_args!("tenure: {error:#}")),
                    Err(_) => {}
                }
            }
        }
        let words =
            ["save".to_owned(), self.dir.display().to_string(), format!("--keep={}", self.keep)];
        Box::pin(parse::<backup::Args>(words)?.run(format)).await
    }

    /// Tells the first pod whether an earlier cluster has left backups.
    async fn report(&self, config_map: &str) -> anyhow::Result<()> {
        let files = fs::read_dir(&self.dir).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let files = files.with_context(|| format!("cannot list {}", self.dir.display()))?;
        let is_empty =
            !files.iter().any(|it| it.path().extension().is_some_and(|it| it == "backup"));
        let api = Api::of_this_pod()?;
        let mut state = State::read(&api, config_map).await?;
        if state.report(BACKUPS, is_empty) {
            api.write(&state.0).await?;
        }
        Ok(())
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Restore {
    dir: PathBuf,
    /// A file in it, or `latest`
    name: String,
    /// The flags of `tenure restore`
    #[arg(last = true)]
    flags: Vec<String>,
}

impl Restore {
    pub(super) fn run(self, format: Format) -> anyhow::Result<ExitCode> {
        let Self { dir, name, flags } = self;
        let backups = Directory::read(&dir)?;
        let file = dir.join(if name == "latest" { backups.latest()? } else { &name });
        ensure!(file.exists(), "no backup {name:?} in {}, which has:{backups}", dir.display());
        say(format_args!("restoring {}", file.display()));
        let restore: restore::Args = parse([file.display().to_string()].into_iter().chain(flags))?;
        restore.run(format)
    }
}

/// The arguments of another command, from these words and the environment.
fn parse<T: clap::Args>(words: impl IntoIterator<Item = String>) -> Result<T, clap::Error> {
    let command = T::augment_args(clap::Command::new("tenure")).no_binary_name(true);
    T::from_arg_matches(&command.try_get_matches_from(words)?)
}
