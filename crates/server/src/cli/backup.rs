//! `tenure backup`: saves the state of a running cluster into a file, and checks and lists such
//! files.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use serde_json::json;
use tempfile::NamedTempFile;
use tenure_api::{ClusterStatus, Code, MemberRole, SILENT_MS};
use tenure_state_machine::{Name, State};
use tenure_storage::backup::{Reader, Summary};

use super::access::{Access, Keys};
use super::current::without_majority;
use super::http;
use super::input::{List, list};
use super::members::{Refused, by_leader, exit_code_of, status};
use super::output::{self, Format, Progress, say};

/// A node is left if it is silent for so long. It may first have to write a snapshot.
const SILENCE: Duration = Duration::from_secs(120);
/// The file name that means standard input or output.
const STREAM: &str = "-";
/// The number of bytes between two progress reports.
const SHOWN_BYTES: u64 = 1 << 24;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tenure backup save tenure.backup
  tenure backup verify tenure.backup
  tenure backup inspect tenure.backup --scope mail
  # every hour, on any number of machines, and once:
  0 * * * *  tenure run --scope backup --key \"$(date +\\%F-\\%H)\" -- \\
               tenure backup save \"/backups/$(date +\\%F-\\%H)\"

A backup has the result of every action. Keep it as safe as the data directories. `tenure restore`
begins a new cluster from it.")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Save the state of a running cluster, as of one moment; writes go on meanwhile
    ///
    /// The backup has everything that was acknowledged before. If no majority confirms that, the command
    /// fails, and an earlier file of this name stays.
    Save {
        /// The new file; `-` is standard output, whose reader must not pause for 10 s or more
        file: PathBuf,
        /// Addresses of some nodes, HTTP or RPC. A follower writes the backup if there is one [default:
        /// 127.0.0.1:7701 to 7703]
        #[arg(
            long,
            env = "TENURE_ENDPOINTS",
            value_name = "HOST:PORT,..",
            value_parser = list(http::address)
        )]
        endpoints: Vec<List<String>>,
        /// Take what the first endpoint that answers has, also without a majority. The backup may
        /// lack acknowledged results, and is marked as stale
        #[arg(long)]
        stale: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Check every byte of a backup, and say what is in it
    Verify {
        /// The backup; `-` is standard input
        file: PathBuf,
    },
    /// List the records in a backup, without their results
    Inspect {
        /// The backup; `-` is standard input
        file: PathBuf,
        /// Only the records of this scope
        #[arg(long)]
        scope: Option<String>,
    },
}

impl Args {
    /// Runs the action. Returns the exit code.
    pub(crate) async fn run(self, format: Format) -> anyhow::Result<ExitCode> {
        match self.action {
            Action::Save { file, endpoints, stale, access } => {
                let (endpoints, keys) = access.cluster(&endpoints, super::connect::ENDPOINTS)?;
                save(&file, &endpoints, &keys, stale, format).await
            }
            Action::Verify { file } => {
                let (reader, summary) = check(&file)?;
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

/// Opens a backup. Reading it shows progress.
fn open(file: &Path) -> anyhow::Result<Reader<Input>> {
    read(file, input(file)?)
}

/// Reads the beginning of the backup `file`, which is open. Reading the rest shows progress.
pub(super) fn read(file: &Path, input: Input) -> anyhow::Result<Reader<Input>> {
    let counted = Counted { input, bytes: 0, progress: Progress::default() };
    Reader::new(Box::new(counted) as _).with_context(|| file.display().to_string())
}

pub(super) type Input = Box<dyn Read + Send>;

pub(super) fn input(file: &Path) -> anyhow::Result<Input> {
    if file.as_os_str() == STREAM {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(BufReader::new(File::open(file).with_context(|| file.display().to_string())?)))
}

type Checked = (Reader<Input>, Summary);

/// Reads a backup to its end.
fn check(file: &Path) -> anyhow::Result<Checked> {
    let mut reader = open(file)?;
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
                out.write_all(&listed)?;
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

/// The directory of a file.
fn directory(file: &Path) -> &Path {
    file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Where a backup is saved.
enum Target {
    Stream,
    /// A file with another name, until it is complete.
    File(NamedTempFile),
}

impl Target {
    fn new(file: &Path) -> io::Result<Self> {
        if file.as_os_str() == STREAM {
            return Ok(Self::Stream);
        }
        let partial = tempfile::Builder::new().suffix(".partial").tempfile_in(directory(file));
        partial.map(Self::File)
    }

    fn write(&mut self, part: &[u8]) -> io::Result<()> {
        match self {
            Self::Stream => io::stdout().write_all(part),
            Self::File(file) => file.write_all(part),
        }
    }

    /// Forgets the `written` bytes of a backup that broke off.
    fn restart(&mut self, written: u64) -> anyhow::Result<()> {
        match self {
            Self::Stream => ensure!(written == 0, "the backup broke off after {written} bytes"),
            Self::File(file) => {
                file.as_file().set_len(0)?;
                file.rewind()?;
            }
        }
        Ok(())
    }
}

async fn save(
    file: &Path,
    endpoints: &[String],
    keys: &Keys,
    is_stale: bool,
    format: Format,
) -> anyhow::Result<ExitCode> {
    let name = || format!("cannot write {}", file.display());
    let mut target = Target::new(file).with_context(name)?;
    if let Err(error) = fetch(endpoints, keys, is_stale, &mut target).await? {
        say(format_args!("tenure: no backup was saved: {error:#}"));
        let code = exit_code_of(&error);
        if !is_stale && error.is::<Refused>() && code == Code::NoLeader.row().exit {
            say("Without a majority, --stale saves what one node has. Give it another file name.");
        }
        return Ok(output::exit(code));
    }
    if is_stale {
        warn_of_stale();
    }
    let Target::File(partial) = target else {
        // The end of the backup may still be in a buffer, and an error at exit is not reported.
        io::stdout().flush().context("cannot write the backup")?;
        return Ok(ExitCode::SUCCESS);
    };
    let (reader, summary) = check(partial.path())?;
    partial.as_file().sync_all().with_context(name)?;
    partial.persist(file).with_context(name)?;
    File::open(directory(file)).and_then(|dir| dir.sync_all()).with_context(name)?;
    output::object(format, &describe(&reader, &summary))?;
    Ok(ExitCode::SUCCESS)
}

/// Says what a stale backup means.
pub(super) fn warn_of_stale() {
    say("tenure: this backup is stale: it may lack results that were acknowledged before it");
}

/// Writes the backup of the first node that gives one. The inner error says why none does; the
/// outer one is of this machine.
async fn fetch(
    endpoints: &[String],
    keys: &Keys,
    is_stale: bool,
    target: &mut Target,
) -> anyhow::Result<anyhow::Result<()>> {
    let client = http::Client::new(keys.clone());
    let path = if is_stale { "/v1/backup?consistency=stale" } else { "/v1/backup" };
    let (mut tried, mut errors) = (BTreeSet::new(), Vec::new());
    for endpoint in endpoints {
        let nodes = nodes(endpoint, keys, is_stale).await;
        let nodes = nodes.map_err(|error| errors.push(error)).unwrap_or_default();
        for node in nodes.into_iter().filter(|node| tried.insert(node.clone())) {
            // A node of an earlier build would send its old state.
            if !is_stale && let Some(problem) = without_majority(&client, &node).await {
                errors.push(Refused { node, problem }.into());
                continue;
            }
            match download(&client, &node, path, target).await? {
                Ok(()) => return Ok(Ok(())),
                Err(error) => errors.push(error),
            }
        }
    }
    // A refusal says more than a node that is down.
    let error = errors.into_iter().max_by_key(|error| error.is::<Refused>());
    Ok(Err(error.unwrap_or_else(|| anyhow!("no endpoint is given"))))
}

/// Writes the backup of one node, or nothing. The errors are those of [`fetch`].
async fn download(
    client: &http::Client,
    node: &str,
    path: &str,
    target: &mut Target,
) -> anyhow::Result<anyhow::Result<()>> {
    let (mut written, mut failed, mut progress) = (0, None, Progress::default());
    let mut take = |part: &[u8]| {
        let before = written / SHOWN_BYTES;
        written += u64::try_from(part.len()).unwrap_or(u64::MAX);
        if written / SHOWN_BYTES > before {
            progress.show(&format!("{} MiB from {node}", written >> 20));
        }
        target.write(part).map_err(|error| {
            let kind = error.kind();
            failed = Some(error);
            kind.into()
        })
    };
    let got = client.download(node, path, SILENCE, &mut take).await;
    if let Some(error) = failed {
        return Err(error).context("cannot write the backup");
    }
    let error = match got {
        Ok(None) => return Ok(Ok(())),
        Ok(Some(problem)) => Refused { node: node.to_owned(), problem }.into(),
        Err(error) => error.into(),
    };
    target.restart(written)?;
    Ok(Err(error))
}

/// The HTTP addresses of all nodes: followers first, to spare the leader, and those last that may
/// be behind. A stale backup comes from the endpoint itself.
async fn nodes(endpoint: &str, keys: &Keys, is_stale: bool) -> anyhow::Result<Vec<String>> {
    let (seen, asked) = status(endpoint, keys).await?;
    let mut nodes = if is_stale { Vec::new() } else { in_order(by_leader(seen, keys).await) };
    // Behind a forwarded port, the addresses that the nodes tell lead nowhere.
    nodes.push(asked);
    Ok(nodes)
}

fn in_order(status: ClusterStatus) -> Vec<String> {
    let mut members = status.members;
    members.sort_by_key(|member| match member.role {
        _ if member.silent_ms.is_some_and(|silent_ms| silent_ms >= SILENT_MS) => 3,
        MemberRole::Voter => 0,
        MemberRole::Leader => 1,
        MemberRole::Learner => 2,
    });
    members.into_iter().map(|member| member.http).filter(|http| !http.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use tenure_api::NodeRole;

    use super::*;

    #[test]
    fn a_follower_that_answers_comes_first() {
        let member = |id: u64, role, silent_ms| tenure_api::Member {
            id,
            http: format!("h:{id}"),
            rpc: format!("r:{id}"),
            role,
            matched_index: None,
            silent_ms,
            version: None,
        };
        let members = vec![
            member(1, MemberRole::Leader, Some(0)),
            member(2, MemberRole::Voter, Some(9000)),
            member(3, MemberRole::Learner, Some(20)),
            member(4, MemberRole::Voter, Some(20)),
        ];
        let status = ClusterStatus {
            cluster_id: "c".into(),
            incarnation: None,
            id: 1,
            role: NodeRole::Leader,
            leader: None,
            term: 1,
            members,
            last_index: 1,
            committed_index: 1,
            applied_index: 1,
            snapshot_index: None,
            clock_ms: 1,
            cluster_version: tenure_state_machine::ClusterVersion::FIRST,
            version: tenure_api::handshake::Build::this(),
        };
        assert_eq!(in_order(status), ["h:4", "h:1", "h:3", "h:2"]);
    }
}
