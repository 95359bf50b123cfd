//! The thread that sends heartbeats. There is one in the process. An action that blocks all threads
//! of its own runtime cannot delay it.

use std::io;
use std::process;
use std::sync::mpsc::channel;
use std::thread::Builder;

use parking_lot::Mutex;
use tokio::runtime::{self, Handle};

/// The runtime of the thread, and the id of the process that started it. `None` before the first
/// lease.
static RUNTIME: Mutex<Option<(u32, Handle)>> = Mutex::new(None);

/// The runtime of the thread. The first call starts the thread, which lives as long as the process.
///
/// # Errors
/// The process cannot start a thread or open a file. The next call tries again.
pub(crate) fn runtime() -> io::Result<Handle> {
    runtime_in(process::id())
}

/// A forked process does not have the threads of its parent, so it starts its own.
fn runtime_in(process: u32) -> io::Result<Handle> {
    let mut started = RUNTIME.lock();
    if let Some((_, handle)) = started.as_ref().filter(|(of, _)| *of == process) {
        return Ok(handle.clone());
    }
    let handle = start(Builder::new())?;
    *started = Some((process, handle.clone()));
    Ok(handle)
}

/// Starts the thread, which then builds its runtime itself. If the thread cannot start, there is no
/// runtime to drop. A runtime must not be dropped inside another one, from which this may be
/// called.
fn start(thread: Builder) -> io::Result<Handle> {
    let (sender, receiver) = channel();
    let work = move || match runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            drop(sender.send(Ok(runtime.handle().clone())));
            runtime.block_on(std::future::pending::<()>());
        }
        Err(error) => drop(sender.send(Err(error))),
    };
    thread.name("tenure-heartbeats".to_owned()).spawn(work)?;
    receiver.recv().map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[tokio::test]
    async fn a_thread_that_cannot_start_is_an_error() {
        assert!(start(Builder::new().stack_size(1 << 60)).is_err());
    }

    #[tokio::test]
    async fn a_forked_process_has_a_thread_of_its_own() {
        let mut threads = Vec::new();
        for process in [1, 1, 2] {
            let running = runtime_in(process).unwrap().spawn(async { thread::current().id() });
            threads.push(running.await.unwrap());
        }
        assert!(threads[0] == threads[1] && threads[1] != threads[2], "{threads:?}");
    }
}
