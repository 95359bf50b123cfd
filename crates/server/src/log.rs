//! Writes a node's log lines to standard error, and its audit to a file, each in a separate thread.
//!
//! The reader of standard error may be slow, stopped or gone. The node must not wait for it, and
//! must not stop with it. So the lines wait in a queue of at most 1 MiB. A line is dropped and
//! counted if the queue is full, or if it cannot be written. As soon as lines can be written again,
//! one of them says how many were dropped.
//!
//! tracing-appender also has such a thread, but does not fit. It limits the number of lines, not of
//! bytes. It does not count lines that it fails to write. When its queue is full at the end, it
//! calls `println!`, which blocks on the same reader.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tenure_command_io::terminal::harmless_json;

/// Most bytes in the queue: a few thousand lines.
const QUEUE_BYTES: usize = 1024 * 1024;
/// Time limit for the last lines, when the process ends.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

/// The queue and its thread. Each write to `&Log` is one line.
#[derive(Debug, Default)]
pub struct Log {
    /// What the lines are, for the log.
    name: &'static str,
    queue: Mutex<Queue>,
    /// Notified when a line was added, and when lines were written.
    changed: Condvar,
    dropped: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
struct Queue {
    bytes: Vec<u8>,
    lines: u64,
    is_writing: bool,
    /// Dropped lines that no log line has reported yet.
    missing: u64,
}

impl Log {
    /// Starts the thread that writes to `output`.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(name: &'static str, output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let log = Arc::new(Self { name, ..Self::default() });
        let writes = Arc::clone(&log);
        thread::Builder::new().name(name.to_owned()).spawn(move || writes.write_to(output))?;
        Ok(log)
    }

    /// The number of dropped lines.
    pub(crate) fn dropped(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.dropped)
    }

    /// Waits until all lines are written, at most `FLUSH_WITHIN`.
    pub fn flush(&self) {
        let waits = |queue: &mut Queue| queue.is_writing || !queue.bytes.is_empty();
        self.changed.wait_while_for(&mut self.queue.lock(), waits, FLUSH_WITHIN);
    }

    fn push(&self, line: &[u8]) {
        let mut queue = self.queue.lock();
        if queue.bytes.len() + line.len() > QUEUE_BYTES {
            self.drop_lines(&mut queue, 1);
            return;
        }
        queue.bytes.extend_from_slice(line);
        queue.lines += 1;
        self.changed.notify_all();
    }

    fn write_to(&self, mut output: impl Write) -> ! {
        let mut bytes = Vec::new();
        loop {
            let lines = self.take(&mut bytes);
            let written = output.write_all(&bytes).and_then(|()| output.flush());
            let missing = self.written(lines, written.is_ok());
            if missing > 0 {
                let name = self.name;
                tracing::warn!(
                    lines = missing,
                    "lines of this {name} were dropped: not written in time"
                );
            }
        }
    }

    /// Waits for lines and takes them all. Returns their number.
    fn take(&self, bytes: &mut Vec<u8>) -> u64 {
        let is_empty = |queue: &mut Queue| queue.bytes.is_empty();
        let mut queue = self.queue.lock();
        self.changed.wait_while(&mut queue, is_empty);
        bytes.clear();
        std::mem::swap(bytes, &mut queue.bytes);
        queue.is_writing = true;
        std::mem::take(&mut queue.lines)
    }

    /// Records whether the lines were written. If so, returns the number of dropped lines to
    /// report.
    fn written(&self, lines: u64, is_written: bool) -> u64 {
        let mut queue = self.queue.lock();
        queue.is_writing = false;
        self.changed.notify_all();
        if is_written {
            return std::mem::take(&mut queue.missing);
        }
        self.drop_lines(&mut queue, lines);
        0
    }

    fn drop_lines(&self, queue: &mut Queue, lines: u64) {
        queue.missing += lines;
        self.dropped.fetch_add(lines, Ordering::Relaxed);
    }
}

impl Write for &Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(harmless_json(&String::from_utf8_lossy(line)).as_bytes());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    /// Each write blocks until it is received.
    struct Slow(SyncSender<usize>);

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn slow() -> (Arc<Log>, Receiver<usize>) {
        let (sender, receiver) = sync_channel(0);
        (Log::start("log", Slow(sender)).unwrap(), receiver)
    }

    #[test]
    fn a_line_cannot_command_the_terminal_of_its_reader() {
        let log = Log::default();
        (&log).write_all("{\"on\":\"é\u{9b}\"}\n".as_bytes()).unwrap();
        assert_eq!(log.queue.lock().bytes, "{\"on\":\"é\\u009b\"}\n".as_bytes());
    }

    #[test]
    fn a_blocked_reader_costs_lines_but_no_time() {
        let (log, reader) = slow();
        let (line, lines) = ([b'x'; 1024], 3 * QUEUE_BYTES / 1024);
        for _ in 0..lines {
            (&*log).write_all(&line).unwrap();
        }
        log.flush();
        let dropped = usize::try_from(log.dropped().load(Ordering::Relaxed)).unwrap();
        assert!(dropped > 0);
        let mut read = 0;
        while read < (lines - dropped) * line.len() {
            read += reader.recv().unwrap();
        }
        assert_eq!(read, (lines - dropped) * line.len());
    }

    #[test]
    fn a_closed_reader_only_costs_lines() {
        let (log, reader) = slow();
        drop(reader);
        for _ in 0..3 {
            (&*log).write_all(b"line\n").unwrap();
            log.flush();
        }
        assert_eq!(log.dropped().load(Ordering::Relaxed), 3);
    }
}
