//! A directory of backups that are named by their time.
//!
//! The newest file is not always the best: an empty cluster that has replaced a lost one writes its
//! backups here too. So each decision also reads which incarnation wrote a file.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::BufReader;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::{fmt, iter};

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use jiff::civil::DateTime;
use tenure_state_machine::Incarnation;
use tenure_storage::backup::Reader;

use crate::cli::output::say;

/// Files with other names are never deleted.
const NAME: &str = "tenure-%Y%m%dT%H%M%SZ.backup";

/// The cluster that wrote a backup.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Origin {
    cluster_id: String,
    generation: u32,
    random: u32,
}

impl Origin {
    fn read(file: &Path) -> anyhow::Result<Self> {
        let reader = Reader::new(BufReader::new(File::open(file)?))?;
        let header = reader.header();
        // A restore also counts a cluster without an incarnation as the first generation.
        let Incarnation { generation, random } =
            header.incarnation.unwrap_or(Incarnation { generation: 1, random: 0 });
        Ok(Self { cluster_id: header.cluster_id.clone(), generation, random })
    }

    /// Whether this is `other`, or was restored after it.
    fn supersedes(&self, other: &Self) -> bool {
        self == other || (self.cluster_id == other.cluster_id && self.generation > other.generation)
    }
}

struct Backup {
    name: String,
    origin: Result<Origin, String>,
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            &Ok(Origin { ref cluster_id, generation, random }) => {
                let incarnation = Incarnation { generation, random };
                write!(f, "{}  cluster {cluster_id}, incarnation {incarnation}", self.name)
            }
            Err(reason) => write!(f, "{}  unreadable: {reason}", self.name),
        }
    }
}

/// It is displayed as one line per backup.
pub(crate) struct Directory {
    path: PathBuf,
    newest_first: Vec<Backup>,
}

impl Directory {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let mut names = Vec::new();
        for entry in
            fs::read_dir(path).with_context(|| format!("cannot list {}", path.display()))?
        {
            names.extend(entry?.file_name().into_string());
        }
        names.retain(|name| DateTime::strptime(NAME, name).is_ok());
        names.sort_by(|a, b| b.cmp(a));
        let read = |name: String| {
            let origin = Origin::read(&path.join(&name)).map_err(|error| format!("{error:#}"));
            Backup { name, origin }
        };
        Ok(Self { path: path.to_owned(), newest_first: names.into_iter().map(read).collect() })
    }

    /// The name for a backup that starts now.
    pub(super) fn new_name() -> String {
        Timestamp::now().strftime(NAME).to_string()
    }

    /// The newest backup, unless another cluster in the directory may be the one to restore.
    pub(crate) fn latest(&self) -> anyhow::Result<&str> {
        let path = self.path.display();
        let newest = self.newest_first.first().with_context(|| format!("no backup in {path}"))?;
        let is_outranked = |other: &Backup| match (&newest.origin, &other.origin) {
            (Ok(newest), Ok(other)) => newest == other || newest.generation > other.generation,
            _ => false,
        };
        ensure!(
            self.newest_first.iter().all(is_outranked),
            "refused to choose the latest backup: the newest one may be of an empty cluster that \
             replaced the real one. Name the file to restore. {path} has:{self}"
        );
        Ok(&newest.name)
    }

    /// Deletes what the backup `new` makes obsolete, and lists the rest.
    pub(super) fn prune(mut self, new: &str, keep: NonZeroUsize) -> anyhow::Result<()> {
        let obsolete: Vec<String> = self.obsolete(new, keep).map(str::to_owned).collect();
        for name in &obsolete {
            fs::remove_file(self.path.join(name))
                .with_context(|| format!("the backup is saved, but cannot delete {name}"))?;
        }
        self.newest_first.retain(|backup| !obsolete.contains(&backup.name));
        say(format_args!("backups in {}:{self}", self.path.display()));
        Ok(())
    }

    /// The superseded backups beyond the newest `keep`, except the last one of each incarnation.
    fn obsolete(&self, new: &str, keep: NonZeroUsize) -> impl Iterator<Item = &str> {
        let readable = self.newest_first.iter();
        let readable = readable.filter_map(|it| Some((it.name.as_str(), it.origin.as_ref().ok()?)));
        // The new backup comes first even if the clock has gone back.
        let own = readable.clone().find(|(name, _)| *name == new);
        let mut seen = HashSet::new();
        own.into_iter()
            .flat_map(move |own| {
                let others = readable.clone().filter(move |(name, _)| *name != own.0);
                iter::once(own).chain(others.filter(move |(_, origin)| own.1.supersedes(origin)))
            })
            .enumerate()
            .filter(move |(place, (_, origin))| !seen.insert(*origin) && *place >= keep.get())
            .map(|(_, (name, _))| name)
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.newest_first.iter().try_for_each(|backup| write!(f, "\n  {backup}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Backups, newest first. `1a` is generation 1 with the random part `a`, `1a@x` is of the cluster
    /// `x`, and `?` is unreadable. Their names are their places.
    fn directory(origins: &str) -> Directory {
        let origin = |text: &str| {
            let (incarnation, cluster_id) = text.split_once('@').unwrap_or((text, "shop"));
            let (generation, random) = incarnation.split_at(1);
            Ok(Origin {
                cluster_id: cluster_id.to_owned(),
                generation: generation.parse().map_err(|_| "damaged".to_owned())?,
                random: u32::from_str_radix(random, 16).unwrap(),
            })
        };
        let backup =
            |(place, text): (usize, &str)| Backup { name: place.to_string(), origin: origin(text) };
        let newest_first = origins.split_whitespace().enumerate().map(backup).collect();
        Directory { path: PathBuf::from("backups"), newest_first }
    }

    #[test]
    fn only_superseded_backups_are_pruned_and_never_the_last_of_an_incarnation() {
        for (origins, new, keep, deleted) in [
            ("1a 1a 1a 1a", "0", 2, "2 3"),
            ("1a 1a", "0", 2, ""),
            // An empty cluster has replaced the real one.
            ("1b 1b 1b 1a 1a 1a", "0", 2, "2"),
            ("1b 1b 1b 5a 5a 5a", "0", 1, "1 2"),
            // After a restore.
            ("5c 5c 1b 1b 1a 1a 1a", "0", 2, "3 5 6"),
            ("5c 1a 1a 1a", "0", 3, "3"),
            ("5c 1a@x 1a@x 5c@x 5c@x 5c", "0", 1, "5"),
            ("1a ? ? 1a 1a", "0", 2, "4"),
            ("? 1a 1a", "0", 1, ""),
            // The clock has gone back.
            ("1a 1a 1a", "2", 1, "0 1"),
        ] {
            let directory = directory(origins);
            let found: Vec<_> = directory.obsolete(new, keep.try_into().unwrap()).collect();
            assert_eq!(found.join(" "), deleted, "{origins}, keep {keep}");
        }
    }

    #[test]
    fn the_latest_backup_must_have_the_highest_generation_alone() {
        for origins in ["1a", "1a 1a", "5c 1b 1a", "7d 5c 7d", "5c 1a@x"] {
            assert_eq!(directory(origins).latest().unwrap(), "0", "{origins}");
        }
        for origins in ["", "1b 1a", "1b 1b 5a", "5c 5d 1a", "? 1a", "1a ?"] {
            assert!(directory(origins).latest().is_err(), "{origins}");
        }
        let refusal = directory("1b 1a").latest().unwrap_err().to_string();
        assert!(refusal.ends_with("\n  1  cluster shop, incarnation 1-0000000a"), "{refusal}");
    }
}
