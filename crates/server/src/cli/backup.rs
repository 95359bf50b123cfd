//! `tenure backup`: saves the state of a running cluster into a file, and checks and lists such
//! files.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use hyper::Method;
use serde_json::json;
use tempfile::NamedTempFile;
use tenure_api::{ClusterStatus, Code, MemberRole, NodeRole, SILENT_MS};
use tenure_state_machine::{Name, State};
use tenure_storage::backup::{Reader, Summary};

use super::access::{Access, Keys};
use super::http::{self, Answer, HttpError};
use super::input::{List, list};
use super::nodes::{exit_code, http_address};
use super::output::{self, Format, Progress, say};

/// A node is left if it is silent for so long. It may first have to write a snapshot.
const SILENCE: Duration = Duration::from_secs(120);
/// Time for a node to list the members of the cluster.
const STATUS: Duration = Duration::from_secs(5);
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
            Action::Save { file, endpoints, access } => {
                let (endpoints, keys) = access.cluster(&endpoints, super::connect::ENDPOINTS)?;
                save(&file, &endpoints, &keys, format).await
            }
            Action::Verify { file } => {
                let (reader, summary) = check(&file)?;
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
    input: Box<dyn Read + Send>,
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
pub(super) fn open(file: &Path) -> anyhow::Result<Reader<Box<dyn Read + Send>>> {
    let counted = Counted { input: input(file)?, bytes: 0, progress: Progress::default() };
    Reader::new(Box::new(counted) as _).with_context(|| file.display().to_string())
}

fn input(file: &Path) -> anyhow::Result<Box<dyn Read + Send>> {
    if file.as_os_str() == STREAM {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(BufReader::new(File::open(file).with_context(|| file.display().to_string())?)))
}

type Checked = (Reader<Box<dyn Read + Send>>, Summary);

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

/// A node's answer was a problem.
#[derive(Debug, thiserror::Error)]
#[error("{node}: {}", http::detail(.problem))]
struct Refused {
    node: String,
    problem: Answer,
}

async fn save(
    file: &Path,
    endpoints: &[String],
    keys: &Keys,
    format: Format,
) -> anyhow::Result<ExitCode> {
    let name = || format!("cannot write {}", file.display());
    let mut target = Target::new(file).with_context(name)?;
    if let Err(error) = fetch(endpoints, keys, &mut target).await? {
        say(format_args!("tenure: {error:#}"));
        let refused = error.downcast_ref::<Refused>().map(|refused| exit_code(&refused.problem));
        return Ok(output::exit(refused.unwrap_or(Code::NoLeader.row().exit)));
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

/// Writes the backup of the first node that gives one. The inner error says why none does; the
/// outer one is of this machine.
async fn fetch(
    endpoints: &[String],
    keys: &Keys,
    target: &mut Target,
) -> anyhow::Result<anyhow::Result<()>> {
    let client = http::Client::new(keys.clone());
    let nodes = match nodes(endpoints, keys).await {
        Ok(nodes) => nodes,
        Err(error) => return Ok(Err(error)),
    };
    let mut last = anyhow!("the cluster names no HTTP address");
    for node in &nodes {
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
        let got = client.download(node, "/v1/backup", SILENCE, &mut take).await;
        if let Some(error) = failed {
            return Err(error).context("cannot write the backup");
        }
        last = match got {
            Ok(None) => return Ok(Ok(())),
            Ok(Some(problem)) => Refused { node: node.clone(), problem }.into(),
            Err(error) => error.into(),
        };
        target.restart(written)?;
    }
    Ok(Err(last))
}

/// The HTTP addresses of all nodes: followers first, to spare the leader, and those last that may
/// be behind.
async fn nodes(endpoints: &[String], keys: &Keys) -> anyhow::Result<Vec<String>> {
    let mut last = anyhow!("no endpoint is given");
    for endpoint in endpoints {
        match status(endpoint, keys).await {
            Ok((seen, asked)) => {
                let mut nodes = in_order(by_leader(seen, keys).await);
                // Behind a forwarded port, the addresses that the nodes tell lead nowhere.
                if !nodes.contains(&asked) {
                    nodes.push(asked);
                }
                return Ok(nodes);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// The same cluster from the view of its leader, if that answers. Only the leader knows which
/// follower is cut off, and has an old state.
async fn by_leader(seen: ClusterStatus, keys: &Keys) -> ClusterStatus {
    if seen.role == NodeRole::Leader {
        return seen;
    }
    let leader = seen.leader.as_ref().map(|leader| leader.id);
    for member in &seen.members {
        if member.id != seen.id
            && leader.is_none_or(|leader| leader == member.id)
            && let Ok((theirs, _)) = status(&member.http, keys).await
            && theirs.role == NodeRole::Leader
            && theirs.cluster_id == seen.cluster_id
        {
            return theirs;
        }
    }
    if leader.is_none() {
        say("tenure: no leader answers, so the backup may lack acknowledged results");
    }
    seen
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

/// The cluster from the view of a node, and the HTTP address at which that has answered.
async fn status(endpoint: &str, keys: &Keys) -> anyhow::Result<(ClusterStatus, String)> {
    let client = http::Client::new(keys.clone());
    let ask = async |address: &str| {
        client.request(address, Method::GET, "/v1/cluster", None, STATUS).await
    };
    let mut asked = endpoint.to_owned();
    let answer = match ask(endpoint).await {
        Err(HttpError::Http { .. }) => {
            asked = http_address(keys, endpoint).await?;
            ask(&asked).await
        }
        answer => answer,
    };
    let answer = answer?;
    if answer.status != 200 {
        return Err(Refused { node: endpoint.to_owned(), problem: answer }.into());
    }
    let seen = serde_json::from_slice::<ClusterStatus>(&answer.body);
    Ok((seen.with_context(|| format!("{endpoint} is no node of ours"))?, asked))
}

#[cfg(test)]
mod tests {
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
            version: tenure_api::greeting::Build::this(),
        };
        assert_eq!(in_order(status), ["h:4", "h:1", "h:3", "h:2"]);
    }
}
