//! `tenure backup`: saves the state of a running cluster into a file, and checks and lists such
//! files.

mod previous;
mod save;
mod series;
mod target;

use std::fs::File;
use std::io::{self, BufReader, Read, Write as _};
use std::num::NonZeroUsize;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use serde_json::json;
use tenure_state_machine::{Name, State};
use tenure_storage::backup::{Reader, Summary};

pub(crate) use self::series::Series;
use crate::common::access::{Access, NodeCertificate};
use crate::common::http;
use crate::common::input::{List, list};
use crate::common::interrupt::Interruptible;
use crate::common::output::{self, Format, Progress, say};
use crate::common::terminal::harmless_json;

/// The file name that means standard input or output.
const STREAM: &str = "-";
/// The number of bytes between two progress reports.
const SHOWN_BYTES: u64 = 1 << 24;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tenure backup save tenure.backup
  tenure backup save /backups --keep 24
  tenure backup save - | ssh vault 'umask 077; cat > tenure.backup'
  tenure backup verify tenure.backup
  tenure backup inspect tenure.backup --scope mail
  # crontab entry for any number of machines; one of them saves a backup each hour:
  0 * * * *  tenure run --scope backup --key \"$(date +\\%F-\\%H)\" -- \\
               tenure backup save \"/backups/$(date +\\%F-\\%H)\"

A backup contains all stored results, so protect it like the data directories. `tenure restore`
creates a new cluster from it.")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Save a consistent backup of a running cluster, without blocking writes
    ///
    /// The backup contains every write that was acknowledged before the command started. If a
    /// majority of the voters cannot confirm that, the command fails and leaves any existing file
    /// unchanged.
    ///
    /// The command replaces an existing file only if it is empty, or is an older backup of this cluster.
    /// A stale backup replaces only a stale one.
    Save {
        /// Output file, or `-` for standard output (whose reader must not stall for 10 s or more)
        file: PathBuf,
        /// Node addresses, HTTP or RPC. A follower writes the backup if one is available [default:
        /// 127.0.0.1:7701 to 7703]
        #[arg(
            long,
            env = "TENURE_ENDPOINTS",
            value_name = "HOST:PORT,..",
            value_parser = list(http::address)
        )]
        endpoints: Vec<List<String>>,
        /// Back up the first endpoint that responds, even without a quorum. The backup may lack
        /// acknowledged results, and is marked as stale
        #[arg(long)]
        stale: bool,
        #[command(flatten)]
        node: NodeCertificate,
        /// Treat FILE as a directory: add a backup named by its time, and keep the newest N
        ///
        /// Deletes only backups of this cluster, or of one that it was restored after. The last backup
        /// of each incarnation is always kept.
        #[arg(long, value_name = "N", conflicts_with = "stale")]
        keep: Option<NonZeroUsize>,
        #[command(flatten)]
        access: Access,
    },
    /// Verify every byte of a backup, and summarize its contents
    Verify {
        /// Backup file, or `-` for standard input
        file: PathBuf,
    },
    /// List the records in a backup, without their results
    Inspect {
        /// Backup file, or `-` for standard input
        file: PathBuf,
        /// List only records in this scope
        #[arg(long)]
        scope: Option<String>,
    },
}

impl Args {
    /// Runs the action. Returns the exit code.
    pub(crate) async fn run(self, format: Format) -> anyhow::Result<ExitCode> {
        match self.action {
            Action::Save { file, endpoints, stale, node, keep, access } => {
                let (endpoints, mut keys) =
                    access.cluster(&endpoints, crate::common::connect::ENDPOINTS)?;
                node.add_to(&mut keys)?;
                let Some(keep) = keep else {
                    return save::run(&file, &endpoints, &keys, stale, format).await;
                };
                let series = Series { dir: &file, keep, is_shared: false };
                Ok(series.add(&endpoints, &keys, format).await?.err().unwrap_or(ExitCode::SUCCESS))
            }
            Action::Verify { file } => {
                let (reader, summary) = check(&file, input(&file)?)?;
                if summary.is_stale {
                    warn_of_stale();
                }
                output::object(format, &describe(&reader, &summary))?;
                Ok(ExitCode::SUCCESS)
            }
            Action::Inspect { file, scope } => {
                inspect(&file, scope.as_deref(), format)?;
                Ok(ExitCode::SUCCESS)
            }
        }
    }
}

/// Shows how much of a backup was read.
struct Counted {
    input: Input,
    bytes: u64,
    progress: Progress,
}

impl Read for Counted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (before, read) = (self.bytes / SHOWN_BYTES, self.input.read(buffer)?);
        self.bytes += u64::try_from(read).unwrap_or(u64::MAX);
        if read == 0 {
            // Ends the line before the result is printed.
            self.progress = Progress::default();
        } else if self.bytes / SHOWN_BYTES > before {
            self.progress.show(&format!("{} MiB read", self.bytes >> 20));
        }
        Ok(read)
    }
}

/// Reads the beginning of the backup `file`, which is open. Reading the rest shows progress.
pub(super) fn read(file: &Path, input: Input) -> anyhow::Result<Reader<Input>> {
    let counted = Counted { input, bytes: 0, progress: Progress::default() };
    Reader::new(Box::new(counted) as _).with_context(|| file.display().to_string())
}

pub(super) type Input = Box<dyn Read + Send>;

pub(super) fn input(file: &Path) -> anyhow::Result<Input> {
    let opened = match file.as_os_str() == STREAM {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false => File::open(file),
    };
    Ok(Box::new(BufReader::new(Interruptible(opened.with_context(|| file.display().to_string())?))))
}

type Checked = (Reader<Input>, Summary);

/// Reads a backup to its end.
fn check(file: &Path, input: Input) -> anyhow::Result<Checked> {
    let mut reader = read(file, input)?;
    let name = || file.display().to_string();
    while reader.record().with_context(name)?.is_some() {}
    let summary = reader.summary().cloned().with_context(name)?;
    Ok((reader, summary))
}

/// What is in a backup, as JSON.
fn describe<R: Read>(reader: &Reader<R>, summary: &Summary) -> String {
    let (header, counters) = (reader.header(), reader.counters());
    let credentials = counters.access.credentials(counters.clock_ms);
    let described = json!({
        "cluster_id": header.cluster_id,
        "incarnation": header.incarnation.map(|incarnation| incarnation.to_string()),
        "cluster_version": counters.version,
        "node": header.node_id,
        "index": header.log_id.index,
        "term": header.log_id.term,
        "clock_ms": counters.clock_ms,
        "last_token": counters.last_token,
        "members": header.members,
        "credentials": credentials.map(|one| one.id.to_string()).collect::<Vec<_>>(),
        "quotas": counters.quotas.iter().count(),
        "records": summary.records,
        "bytes": summary.bytes,
        "hash": summary.hash,
        "stale": summary.is_stale,
    });
    described.to_string()
}

fn state_name(state: &State) -> &'static str {
    match state {
        State::InProgress { .. } => "in_progress",
        State::Complete { .. } => "complete",
    }
}

fn inspect(file: &Path, scope: Option<&str>, format: Format) -> anyhow::Result<()> {
    let mut reader = Reader::new(input(file)?).with_context(|| file.display().to_string())?;
    let wanted = |name: &Name| scope.is_none_or(|scope| name.scope() == scope);
    let now_ms = reader.counters().clock_ms;
    let mut out = io::BufWriter::new(io::stdout().lock());
    let mut separator = "";
    if format == Format::Json {
        write!(out, "{{\"records\":[")?;
    }
    while let Some((name, record)) = reader.record().with_context(|| file.display().to_string())? {
        if !wanted(&name) {
            continue;
        }
        let listed = tenure_api::listed(&name, &record, now_ms);
        match format {
            Format::Json => {
                out.write_all(separator.as_bytes())?;
                out.write_all(harmless_json(&String::from_utf8_lossy(&listed)).as_bytes())?;
                separator = ",";
            }
            // Columns need all rows first, and a backup may have millions.
            Format::Table => {
                let state = state_name(&record.state);
                let (token, holder) = (record.token, output::harmless(record.holder.as_str()));
                let [scope, key] = [name.scope(), name.key()].map(output::harmless);
                writeln!(out, "{state}\t{token}\t{scope}\t{key}\t{holder}")?;
            }
        }
    }
    if reader.summary().is_some_and(|summary| summary.is_stale) {
        warn_of_stale();
    }
    if format == Format::Json {
        let log_id = reader.header().log_id;
        let at =
            json!({"index": log_id.index, "slot": null, "term": log_id.term, "now_ms": now_ms});
        writeln!(out, "],\"next_page_token\":null,\"at\":{at}}}")?;
    }
    out.flush().context("cannot write the records")
}

/// Says what a stale backup means.
pub(super) fn warn_of_stale() {
    say("tenure: this backup is stale: it may lack results that were acknowledged before it");
}
