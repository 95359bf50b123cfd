//! The server processes of one system, with a directory for their data and logs.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

/// Time limit until the servers answer. A JVM needs long.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// Time that the servers have to stop before they are killed.
const STOP_WITHIN: Duration = Duration::from_secs(15);
/// How often the processes are checked.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Running processes. Dropping this stops them, and blocks until they have ended.
#[derive(Debug)]
pub(crate) struct Processes {
    /// The directory for data and logs.
    pub(crate) directory: PathBuf,
    children: Vec<Child>,
    /// The signal that asks a process to stop.
    stop_signal: Signal,
}

impl Processes {
    /// Creates the directory. No process runs yet.
    pub(crate) fn new(directory: &Path) -> anyhow::Result<Self> {
        fs::create_dir_all(directory)
            .with_context(|| format!("cannot make {}", directory.display()))?;
        let directory = directory.to_owned();
        Ok(Self { directory, children: Vec::new(), stop_signal: Signal::TERM })
    }

    /// Sets the signal that asks a process to stop.
    pub(crate) fn stopped_by(mut self, stop_signal: Signal) -> Self {
        self.stop_signal = stop_signal;
        self
    }

    /// Starts a process. Its output goes to `NAME.log`.
    pub(crate) fn spawn(&mut self, name: &str, command: &mut Command) -> anyhow::Result<u32> {
        let path = self.directory.join(format!("{name}.log"));
        let log = File::create(&path).with_context(|| format!("cannot make {}", path.display()))?;
        let err = log.try_clone().context("cannot share a log file")?;
        let child = command.stdin(Stdio::null()).stdout(log).stderr(err).spawn();
        let child = child.with_context(|| format!("cannot start {name}"))?;
        let pid = child.id();
        self.children.push(child);
        Ok(pid)
    }

    /// The process ids.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
    }

    /// Retries `works` until it succeeds. Fails as soon as a process has ended.
    pub(crate) async fn until<T>(
        &mut self,
        mut works: impl AsyncFnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + READY_WITHIN;
        loop {
            let tried = works().await;
            for child in &mut self.children {
                if let Ok(Some(status)) = child.try_wait() {
                    let logs = self.directory.display();
                    bail!("process {} ended, {status}; its log is in {logs}", child.id());
                }
            }
            match tried {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() >= deadline => {
                    return Err(error.context(format!("not ready within {READY_WITHIN:?}")));
                }
                Err(_) => sleep(LOOK_EVERY).await,
            }
        }
    }
}

/// Asks the processes to stop, waits, and kills those that still run. Killing them at once would
/// leave their child processes running.
impl Drop for Processes {
    fn drop(&mut self) {
        for child in &self.children {
            let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
            if let Some(pid) = pid {
                let _ = kill_process(pid, self.stop_signal);
            }
        }
        let deadline = Instant::now() + STOP_WITHIN;
        while !self.children.is_empty() && Instant::now() < deadline {
            std::thread::sleep(LOOK_EVERY);
            self.children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        }
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Fails if one of these loopback ports is in use. Otherwise another process could answer.
pub(crate) fn ports_are_free(ports: impl IntoIterator<Item = u16>) -> anyhow::Result<()> {
    for port in ports {
        TcpListener::bind(("127.0.0.1", port))
            .with_context(|| format!("port {port} is taken: stop what listens there"))?;
    }
    Ok(())
}
