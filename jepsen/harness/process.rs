//! Starts the binary under test, and signals and inspects its processes.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::eventually;

/// The path of the binary: `TENURE_BIN`, or the one in the build directory of this program.
///
/// # Panics
/// When there is none.
#[must_use]
pub fn binary() -> PathBuf {
    if let Some(named) = std::env::var_os("TENURE_BIN") {
        return named.into();
    }
    built("tenure", "tenure")
}

/// The path of the library that injects disk and clock faults into a process that preloads it. It
/// is in the build directory of this program.
///
/// # Panics
/// When there is none.
#[must_use]
pub fn preload() -> PathBuf {
    built("libtenure_preload.so", "tenure-preload")
}

fn built(file: &str, package: &str) -> PathBuf {
    let program = std::env::current_exe().unwrap();
    // Cargo puts test programs into `build/PACKAGE/HASH/out`, below the binaries.
    let is_test = program.parent().unwrap().ends_with("out");
    let directory = program.ancestors().nth(if is_test { 5 } else { 1 }).unwrap();
    let built = directory.join(file);
    let profile = directory.file_name().unwrap().display();
    assert!(built.exists(), "{file} is missing: cargo build --profile {profile} -p {package}");
    built
}

/// A command that runs the binary without the `TENURE_*` variables of this process. Its soft limit
/// of file descriptors is 1 024, as on many machines.
#[must_use]
pub fn tenure(arguments: &[&str]) -> Command {
    limited("-S", arguments)
}

/// A command that runs the binary with a limit of file descriptors. `limits` is `-S` to set the soft
/// limit only, or empty to set the hard limit, too.
#[must_use]
pub fn limited(limits: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new("sh");
    // `exec` replaces the shell, so the process id is that of the binary.
    command.arg("-c").arg(format!("ulimit {limits} -n 1024 && exec \"$0\" \"$@\"")).arg(binary());
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("TENURE_")) {
            command.env_remove(name);
        }
    }
    command.args(arguments).stdin(Stdio::null());
    command
}

/// Runs the binary until it ends.
///
/// # Panics
/// When it cannot be started.
#[must_use]
pub fn output(arguments: &[&str]) -> Output {
    tenure(arguments).output().unwrap()
}

/// A child process that is killed when this is dropped.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    /// Starts it.
    ///
    /// # Panics
    /// When it cannot be started.
    #[must_use]
    pub fn start(command: &mut Command) -> Self {
        Self(command.spawn().unwrap())
    }

    /// Sends it a signal.
    ///
    /// # Panics
    /// When that fails.
    pub fn signal(&self, signal: Signal) {
        send(self.0.id(), signal);
    }

    /// Waits until it ends by itself.
    ///
    /// # Panics
    /// When it still runs after `limit`.
    pub fn ends_within(&mut self, limit: Duration) -> ExitStatus {
        eventually("the process ends", limit, || self.0.try_wait().unwrap())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Kills a process. The caller must know that this harness started it.
///
/// # Panics
/// When it is gone.
pub fn kill(pid: u32) {
    send(pid, Signal::KILL);
}

/// Sends a signal to a process. The caller must know that this harness started it.
pub(crate) fn send(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    kill_process(pid, signal).unwrap();
}

/// The parent of a process, or `None` if there is no such process. A process that has ended counts
/// until it is reaped, because one of its threads may still hold its ports.
#[must_use]
pub fn parent(pid: u32) -> Option<u32> {
    stat(format!("/proc/{pid}").as_ref()).map(|(_, parent)| parent)
}

/// The state and the parent of a process or thread: see `proc_pid_stat(5)`.
fn stat(directory: &Path) -> Option<(String, u32)> {
    let stat = std::fs::read_to_string(directory.join("stat")).ok()?;
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_ascii_whitespace();
    Some((fields.next()?.to_owned(), fields.next()?.parse().ok()?))
}

/// Whether every thread of a process has stopped. Sending SIGSTOP returns earlier: one thread
/// handles the signal and then stops the others.
#[must_use]
pub fn is_stopped(pid: u32) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return false };
    threads.flatten().all(|thread| stat(&thread.path()).is_some_and(|(state, _)| state == "T"))
}

/// The resident memory of a process in bytes, or `None` if it has ended.
#[must_use]
pub fn resident_bytes(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}
