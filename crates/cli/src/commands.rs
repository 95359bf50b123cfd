//! The command line: all commands, and their exit codes.

mod help;
mod man;
#[cfg(test)]
mod reference;
mod variables;

use std::future::Future;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use tenure_admin::doctor;
use tenure_admin::init::{self, cert};
use tenure_admin::kubernetes;
use tenure_admin::{
    apply, backup, cluster, completions, credential, find, history, lease, log_name, nodes, quota,
    records, recover, restore, test, top,
};
use tenure_api::input::trim;
use tenure_command_io::output::{self, Format};
use tenure_dev::{bench, chaos, demo, replay};
use tenure_run::linux::CAN_WATCH;
use tenure_run::recorded;
use tenure_server::{config, lost_admin};

use crate::proxy;
use crate::version::{self, BUILD};

/// A Raft-replicated lease store for linearizable duplicate suppression.
///
/// A caller acquires a record named by scope and key, runs its action under the lease, and
/// completes the record with the result. Later callers with the same key get the stored result. A
/// caller that arrives while the action is running gets "in progress", or can wait for the result.
#[derive(Debug, Parser)]
#[command(name = "tenure", version = BUILD, propagate_version = true, after_long_help = EXIT_CODES)]
pub(crate) struct Cli {
    /// Output format: a table, or the HTTP body as one line of JSON
    #[arg(short, long, global = true, env = "TENURE_OUTPUT", value_enum, default_value_t)]
    output: Format,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const EXIT_CODES: &str = "\
Exit codes:
  0  ok                        6  fingerprint mismatch
  1  any other error           7  payload too large, or too late
  2  usage error               8  unavailable
  3  absent                    9  outcome unknown
  4  in progress              10  timed out
  5  lease lost               11  run: command stopped, lease lost
                              12  invalid credential, or permission denied

tenure run returns its command's exit code, or: 128 + n if signal n killed the command, 127 if it
was not found, 126 if it is not executable, 124 after --timeout, 9 if its result was not stored.

Try it:
  tenure dev                                    # three nodes on this machine; Ctrl-C stops them
  tenure run --scope hello --key first -- date  # runs date, and stores its output
  tenure run --scope hello --key first -- date  # a duplicate: prints the stored output
  tenure get hello first                        # shows the record";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node
    Server(Box<config::Args>),
    /// Generate certificates, node configuration and an admin credential for a secured cluster
    Init(init::Args),
    /// Sign, renew or show certificates
    Cert(cert::Args),
    /// Diagnose problems with a node and its machine
    ///
    /// Checks the settings, clock source, open file limit, disk, certificate, ports, data directory
    /// and versions, and whether the other nodes respond. Accepts the settings of `tenure server`,
    /// and defaults to those of this machine's service. Works whether or not the node is running,
    /// and changes nothing. Exits with 1 if it finds a problem.
    ///
    /// In a secured cluster, set TENURE_CREDENTIAL_FILE to also check the versions of the other
    /// nodes.
    #[command(after_help = "Examples:
  sudo tenure doctor                              # check this machine's service
  tenure doctor --config node-1/tenure.toml")]
    Doctor(Box<config::Args>),
    /// Run a local cluster for development
    Dev(tenure_dev::Args),
    /// Watch a cluster suppress duplicates while its leader is killed or a region is lost
    Demo(demo::Args),

    #[command(flatten)]
    Record(records::Command),
    /// Find a key in all scopes of a service, to see whether a request ran
    ///
    /// The proxy and the middleware store each principal's records in a scope named SERVICE.HASH.
    /// Requires the `list` permission, and does not show results. Exits with 3 if there is no such
    /// record.
    Find(find::Args),
    /// Show the history of a record: its commands, takeovers and refusals
    ///
    /// The node that receives the request searches its log, which has the last 50,000 to 100,000
    /// entries. Most duplicates do not enter the log.
    ///
    /// Until it restarts, the node also remembers the outcomes of the last 131,072 commands, and
    /// the last 8,192 takeovers and other unusual endings. Older outcomes show as "unknown";
    /// another node may still have them.
    History(history::Args),

    /// Run a command once across machines; duplicates get its output and exit code
    ///
    /// The first caller runs CMD and renews the lease. The output of CMD is passed through, and
    /// stored with its exit code. Later callers on any machine get the stored output (up to
    /// --max-output) and exit code, without running CMD. A caller that arrives while CMD is running
    /// exits with 4, unless you pass --wait.
    ///
    /// CMD gets TENURE_SCOPE, TENURE_KEY and its fencing token, TENURE_TOKEN. If an earlier holder
    /// died or gave up, its run may have had an effect. TENURE_TOOK_OVER is then {"token": ..,
    /// "holder": .., "acquired_ms": ..}, or null if the response with those details was lost.
    ///
    /// If the lease is lost or cannot be renewed in time, CMD and its descendants are stopped
    /// (SIGTERM, then SIGKILL), and the exit code is 11. A helper process, `tenure watch`, also
    /// kills them if `tenure run` is killed or suspended for too long. Two runs can still overlap
    /// if the whole machine is paused for longer than the lease, or if the helper is killed and
    /// descendants of CMD survive. Use the fencing token to protect writes.
    ///
    /// INT, TERM, HUP, QUIT, USR1 and USR2 are forwarded to CMD and to its descendants in its
    /// process group. Under cron or systemd, CMD has its own process group. CMD has finished when
    /// it has exited and its output is closed.
    ///
    /// An exit code from 129 to 192 counts as death by a signal. Output that cannot be written
    /// cancels the run, but a reader that has gone, such as `head`, is no failure.
    ///
    /// At a terminal, CMD stays in the caller's process group. It can read standard input and
    /// /dev/tty, so sudo and ssh can ask for a password. Pass `--stdin /dev/null` to give it no
    /// input. Its standard output and standard error are pipes, because they are recorded, so a
    /// full-screen program needs `>/dev/tty`.
    ///
    /// Ctrl-C reaches CMD once. If CMD dies of that signal, so does `tenure run`. A signal to the
    /// whole process group, such as `kill %1`, can reach CMD twice. Ctrl-Z suspends CMD and also
    /// stops the heartbeats. `fg` continues the job, unless its lease has expired.
    #[command(after_help = "Examples:
  tenure run --scope cron --key report --every day -- ./report  # once a day, on one machine
  tenure run --scope deploy --key v42 --wait 60s -- ./migrate   # wait for another caller's run
  tenure run --scope cron --key sync --lock-only -n -- ./sync   # skip if the lock is held")]
    Run(Box<tenure_run::args::Args>),
    /// Print the standard output and standard error that `tenure run` stored
    ///
    /// A result stored by another program is printed unchanged.
    #[command(after_help = "Example:\n  tenure output cron report-2026-12-01")]
    Output(recorded::Args),
    /// Add Idempotency-Key support and webhook deduplication to any HTTP service
    ///
    /// A reverse proxy for one upstream. The first request with a key is forwarded. Its retries get
    /// the stored response, from any proxy instance of the service. Other requests pass through.
    ///
    /// A route matches its path and everything below it. It also matches each spelling that some
    /// server reads as that path. For /payments, examples are //payments, /./Payments, /%70ayments,
    /// /payments;a, /payments.json and /index.php/payments. If any reading of a path selects a
    /// webhook route, the request needs that route's signature. A route that exempts a path, from a
    /// signature or with `pass_through`, applies only to the spelling that you configured.
    ///
    /// A request may have 100 headers with 64 KiB in total, or it gets 431. The body of a
    /// deduplicated request must arrive within 30 seconds. An idle connection closes after 75
    /// seconds. Memory use is at most one body per connection, plus one body and two 1 MiB
    /// responses per running request. A webhook route reads at most 32 bodies over 1 MiB at a time.
    ///
    /// SIGHUP reloads the settings, secrets and certificates. If any of them is invalid, the proxy
    /// keeps the old ones. A change of the listen addresses, the connection limit or the log format
    /// needs a restart.
    ///
    /// SIGTERM drains the proxy: /readyz fails, and the proxy keeps serving for --drain-delay. Then
    /// deduplicated requests finish and are recorded, which can take up to five minutes in a
    /// cluster outage. Other requests get 10 seconds to finish. A second signal stops the proxy at
    /// once.
    Proxy(Box<proxy::Args>),
    /// The entry points of the Helm chart's containers
    #[command(hide = true)]
    Kubernetes(kubernetes::Args),

    /// Show the members, the leader and each node's progress (same as `tenure cluster status`)
    #[command(after_help = "Example:\n  tenure status --endpoints 127.0.0.1:7601")]
    Status(cluster::Status),
    /// Show or change the members of the cluster
    Cluster(cluster::Args),
    /// Show live cluster activity: members, throughput, latency and elections
    ///
    /// Without a terminal, prints one screen. With -o json, prints the samples of the last 15
    /// minutes. Each node serves the same view for browsers at /console/.
    #[command(after_help = "Example:\n  tenure top --endpoints 127.0.0.1:7601")]
    Top(nodes::Nodes),
    /// Create, list, revoke or rotate credentials
    Credential(credential::Args),
    /// Set, list or remove quotas on a scope's record count and creation rate
    Quota(quota::Args),
    /// Declare quotas, takeover policies and credentials in a file
    ///
    /// Validates the whole file, and then creates or updates what differs in the cluster. It is safe
    /// to run again. It removes nothing, and lists what the file does not declare.
    Apply(apply::Args),
    /// Set the takeover policy, or resolve a stuck lease
    Lease(lease::Args),
    /// Print a new admin credential when all are lost; run it on the leader's machine
    ///
    /// Only root and the user that runs the node can do this.
    #[command(after_help = "Example:\n  \
        sudo tenure admin-credential --admin-socket node-1/admin.sock > admin.credential")]
    AdminCredential(lost_admin::Args),
    /// Print the hashed name under which a key appears in logs
    #[command(after_help = "Example:\n  grep \"$(tenure log-name mail order-1)\" audit.log")]
    LogName(log_name::Args),
    /// Save, verify or inspect a backup
    Backup(backup::Args),
    /// Create a new cluster from a backup
    ///
    /// Creates the data directory of one node, offline. Start that node, and then let the others
    /// join it. Fencing tokens continue far above those of the old cluster, so downstream token
    /// checks keep working. Actions that were in progress can be taken over after --hold. Results
    /// stored after the backup are lost, so duplicates of those actions run again.
    ///
    /// When root runs this command, an existing data directory keeps its owner, and a new one gets
    /// the owner of its parent.
    Restore(restore::Args),
    /// Rebuild a cluster from one node after a majority of the disks are permanently lost
    ///
    /// Every write needs a majority, so a cluster stops when the majority is lost. `recover`
    /// creates a new cluster from the disk of one survivor. Writes that never reached this disk are
    /// lost, even if they were acknowledged. Stop all nodes, run `tenure recover inspect` on each
    /// survivor, and recover from the one with the highest last log ID.
    ///
    /// It also uses what is left in a data directory that has lost a file log/*.log.
    ///
    /// When root runs this command, the data directory keeps its owner.
    Recover(recover::Args),
    /// Crash your service at each step of a request, and check for repeated or lost effects
    ///
    /// Starts a test cluster, and runs CMD with TENURE_ENDPOINTS and PORT set. Requests without a
    /// fault show the steps and effects of a request. Then each trial sends a fresh key, breaks one
    /// step, retries as a good caller does, and counts the effects. The service needs no changes.
    ///
    /// With --own-lock, it tests a service that does not use Tenure, and starts no cluster.
    ///
    /// The requests are real, and their effects stay: use a test database.
    #[command(after_help = tenure_crash_test::AFTER_HELP, after_long_help = tenure_crash_test::after_long_help())]
    CrashTest(Box<tenure_crash_test::Args>),
    /// Advance a test cluster's clock and inject faults (see `tenure dev --test`)
    Test(test::Args),
    /// Inject faults, and check your service for duplicate or missing side effects
    ///
    /// Starts three nodes, and runs CMD with TENURE_ENDPOINTS and TENURE_HTTP set. Faults follow a
    /// schedule derived from the seed. For each side effect, CMD must append a line of JSON to the
    /// file named by TENURE_EFFECTS: {"scope": .., "key": .., "token": ..}. A run checks one kind
    /// of effect, so an action must report only one. CMD is never killed: see `tenure crash-test`.
    ///
    /// With --regions, the nodes are in simulated regions, and TENURE_REGION is the first of them.
    ///
    /// CMD generates its own load: it should deliver each key to several workers, with leases of a
    /// few seconds. CMD is stopped if it is still running one minute after the last fault.
    ///
    /// To test a lock, report each side effect with its holder's token. A holder may have any
    /// number of side effects. The run is invalid if an earlier holder's side effect is accepted
    /// after a later holder's. For a semaphore, report the semaphore's key. The token identifies
    /// the slot, and each slot is checked separately.
    ///
    /// A holder named chaos-rival takes over and abandons each lease that expires while CMD is
    /// frozen. The run can find a missing fencing check only if a new holder writes before the old
    /// holder does. To make that likely, give each worker its own client, and let actions take very
    /// different times, in many small steps.
    #[command(after_help = chaos::EXIT_CODES)]
    Chaos(chaos::args::Args),
    /// Measure the throughput and latency of a cluster
    Bench(bench::Args),
    /// Run the state machine on standard input, without a cluster
    ///
    /// Each line is {"at": STAMP_MS, "acquire": {...}}. In place of acquire, you can use complete,
    /// release, abandon, extend, their _all forms, policy, hand_over, purge, erase or get. Each
    /// takes its request body from the HTTP API. "tick": {} only advances the clock. {"snapshot":
    /// true} and {"hash": true} check the state. Each output line is the HTTP response body with
    /// its status. Exits with 1 if a line was malformed.
    #[command(after_help = "Example:\n  \
        echo '{\"at\":1000,\"acquire\":{\"scope\":\"mail\",\"key\":\"order-1\"}}' | tenure replay")]
    Replay,
    /// Print the version; with -o json, also the supported protocol and cluster versions
    #[command(after_help = "Example:\n  tenure version -o json")]
    Version,
    /// Write man pages for all commands
    #[command(after_help = "Example:\n  tenure man /usr/local/share/man/man1")]
    Man {
        /// An existing directory
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Print or install completions for a shell
    #[command(after_help = "Examples:
  tenure completions --install
  tenure completions bash > /etc/bash_completion.d/tenure")]
    Completions(completions::Args),
}

impl Cli {
    /// Reads the arguments and the variables of this process.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        let mut definition = Self::definition();
        let mut given =
            definition.try_get_matches_from_mut(std::env::args_os()).map_err(with_synonym)?;
        Self::from_arg_matches_mut(&mut given).map_err(|error| error.format(&mut definition))
    }

    /// All commands, with their aliases and their help.
    fn definition() -> clap::Command {
        help::grouped(lenient(Self::command()))
    }

    fn unknown_variables() -> config::UnknownVariables {
        let names = std::env::vars_os().filter(|(_, value)| !value.is_empty());
        let names = names.filter_map(|(name, _)| name.into_string().ok());
        variables::unknown(&Self::command(), &names.collect())
    }

    /// Runs the command. Returns the exit code. Errors have exit code 1.
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        let format = self.output;
        match self.command {
            Command::Run(_) | Command::CrashTest(_) | Command::Chaos(_) if !CAN_WATCH => {
                output::say(
                    "tenure: this command needs Linux: on other systems it cannot guarantee that \
                     CMD and all its processes stop",
                );
                Ok(ExitCode::from(2))
            }
            Command::Server(args) => tenure_server::run(*args, BUILD, &Self::unknown_variables()),
            Command::Init(args) => init::run(args, format),
            Command::Cert(args) => args.run(format),
            Command::Doctor(args) => {
                block_on(Threads::One, doctor::run(*args, BUILD, Self::unknown_variables(), format))
            }
            Command::Dev(args) => block_on(Threads::One, tenure_dev::run(args, format)),
            Command::Demo(args) => block_on(Threads::Many, demo::run(args, format)),
            Command::Record(command) => block_on(Threads::One, command.run(format)),
            Command::Find(args) => block_on(Threads::One, args.run(format)),
            Command::History(args) => block_on(Threads::One, args.run(format)),
            Command::Run(args) => block_on(Threads::One, args.run()),
            Command::Output(args) => block_on(Threads::One, args.run()),
            Command::Proxy(args) => block_on(Threads::Many, proxy::run(*args, format)),
            Command::Kubernetes(args) => block_on(Threads::One, args.run(format)),
            Command::Status(status) => block_on(Threads::One, status.run(format)),
            Command::Cluster(args) => block_on(Threads::One, args.run(format)),
            Command::Top(nodes) => block_on(Threads::One, top::run(nodes, format)),
            Command::Credential(args) => block_on(Threads::One, args.run(format)),
            Command::Quota(args) => block_on(Threads::One, args.run(format)),
            Command::Apply(args) => block_on(Threads::One, args.run(format)),
            Command::Lease(args) => block_on(Threads::One, args.run(format)),
            Command::AdminCredential(args) => args.run(),
            Command::LogName(args) => block_on(Threads::One, args.run(format)),
            Command::Backup(args) => block_on(Threads::One, args.run(format)),
            Command::Restore(args) => block_on(Threads::One, args.run(format)),
            Command::Recover(args) => block_on(Threads::Many, args.run(format)),
            Command::Test(args) => block_on(Threads::One, args.run(format)),
            Command::CrashTest(args) => {
                block_on(Threads::One, tenure_crash_test::run(*args, format))
            }
            Command::Chaos(args) => block_on(Threads::Many, chaos::run(args, format)),
            Command::Bench(args) => block_on(Threads::Many, bench::run(args, format)),
            Command::Replay => {
                let (input, output) = (std::io::stdin().lock(), std::io::stdout().lock());
                let is_well_formed = replay::run(input, output)?;
                Ok(if is_well_formed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
            }
            Command::Version => version::print(format).map(|()| ExitCode::SUCCESS),
            Command::Man { dir } => {
                man::write(Self::definition(), &dir)?;
                Ok(ExitCode::SUCCESS)
            }
            Command::Completions(args) => args.run(Self::definition()),
        }
    }
}

/// Suggests `forget` for its synonyms, which clap cannot find by their spelling.
fn with_synonym(mut error: clap::Error) -> clap::Error {
    let typed = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string);
    let usage = error.get(ContextKind::Usage).map(ToString::to_string).unwrap_or_default();
    if typed.is_some_and(|typed| ["delete", "del", "remove", "rm"].contains(&typed.as_str()))
        && usage.contains("tenure [OPTIONS] <COMMAND>")
    {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::String("forget".to_owned()));
    }
    error
}

/// Gives every command that removes something both usual names, trims all variables, and takes each
/// choice of words in any case.
fn lenient(command: clap::Command) -> clap::Command {
    let aliases: &[&'static str] = match command.get_name() {
        "rm" => &["remove"],
        "remove" => &["rm"],
        "revoke" => &["rm", "remove"],
        _ => &[],
    };
    let any_case = |flag: Arg| {
        let is_choice = flag.get_action().takes_values() && !flag.get_possible_values().is_empty();
        flag.ignore_case(is_choice)
    };
    let command = command.visible_aliases(aliases.iter().copied());
    command.mut_args(trimmed).mut_args(any_case).mut_subcommands(lenient)
}

/// A file of variables from Windows leaves a CR in each value, and a template leaves some empty. An
/// empty one counts as not set.
fn trimmed(flag: Arg) -> Arg {
    let Some(value) = flag.get_env().and_then(|name| std::env::var(name).ok()) else { return flag };
    match trim(&value) {
        "" => flag.env(None),
        same if same == value => flag,
        // clap has no other way to replace the value of a variable.
        less => flag.env(None).default_value(less.to_owned()),
    }
}

/// The number of threads of a command.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Threads {
    /// For commands that mostly wait.
    One,
    /// One thread for each core.
    Many,
}

pub(crate) fn block_on<T>(
    threads: Threads,
    command: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let mut builder = match threads {
        Threads::One => tokio::runtime::Builder::new_current_thread(),
        Threads::Many => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = builder.enable_all().build().context("cannot start a runtime")?;
    let ended = runtime.block_on(command);
    if matches!(threads, Threads::One) {
        // A probe of the leader may still resolve a name that exists only within the cluster.
        runtime.shutdown_background();
    }
    ended
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::definition().debug_assert();
    }

    #[test]
    fn every_command_has_help() {
        let mut command = Cli::command();
        command.build();
        let mut open = vec![command];
        while let Some(command) = open.pop() {
            assert!(command.get_about().is_some(), "{} says nothing", command.get_name());
            open.extend(command.get_subcommands().cloned());
        }
    }
}
