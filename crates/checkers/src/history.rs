//! The history of a run: all requests with their outcomes, in memory and as JSON lines.
//!
//! Each request has two lines: its invocation and its end, which is `ok`, `fail` or `info` as in
//! Jepsen. A process has at most one request in flight, and sends no more after an `info`. So the
//! two lines of a request are matched by their process.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::path::PathBuf;
use std::sync::Mutex;

use serde_json::{Value, json};
use tenure_state_machine::{
    Acquire, Attempt, Command, Complete, Extend, Holder, Name, Payload, Release, Token,
};
use tokio::time::Instant;

/// The reason of an unknown outcome if the client closed the connection before the answer.
pub const HUNG_UP: &str = "hung up";

/// The operation of a request. Durations are in milliseconds.
///
/// Acquires and completes carry a *mark*, a text that no other request has. An answer that shows a
/// mark therefore shows which request wrote the record.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Op {
    /// Acquires the record. The mark is sent as the holder.
    Acquire {
        /// The attempt. Several requests may have the same one.
        attempt: String,
        /// Identifies this request.
        mark: String,
        /// The lease.
        lease_ms: u64,
        /// The ttl.
        ttl_ms: u64,
    },
    /// Completes the record. The mark is sent as the text of the payload.
    Complete {
        /// The holder's token.
        token: u64,
        /// Identifies this request.
        mark: String,
        /// The ttl of the result, or `None` for the ttl of the acquire.
        ttl_ms: Option<u64>,
    },
    /// Releases the record.
    Release {
        /// The holder's token.
        token: u64,
    },
    /// Ends the lease, and keeps the record.
    Abandon {
        /// The holder's token.
        token: u64,
    },
    /// Extends the lease: a heartbeat.
    Extend {
        /// The holder's token.
        token: u64,
        /// The new lease, from now on.
        lease_ms: u64,
    },
    /// A linearizable read.
    Get,
    /// Waits until the record is free or complete, without acquiring it.
    Wait {
        /// The longest wait.
        timeout_ms: u64,
    },
    /// A listing. Its event has only the record of its key: see [`listed`]. It may be older than
    /// answers that came before it, but must be right at its log index.
    List,
}

impl Op {
    /// The operation's name, as in a history file.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Acquire { .. } => "acquire",
            Self::Complete { .. } => "complete",
            Self::Release { .. } => "release",
            Self::Abandon { .. } => "abandon",
            Self::Extend { .. } => "extend",
            Self::Get => "get",
            Self::Wait { .. } => "wait",
            Self::List => "list",
        }
    }

    /// Whether the operation changes no record.
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            Self::Get | Self::Wait { .. } | Self::List => true,
            Self::Acquire { .. }
            | Self::Complete { .. }
            | Self::Release { .. }
            | Self::Abandon { .. }
            | Self::Extend { .. } => false,
        }
    }

    /// The mark, if the operation has one.
    #[must_use]
    pub fn mark(&self) -> Option<&str> {
        match self {
            Self::Acquire { mark, .. } | Self::Complete { mark, .. } => Some(mark),
            Self::Release { .. }
            | Self::Abandon { .. }
            | Self::Extend { .. }
            | Self::Get
            | Self::Wait { .. }
            | Self::List => None,
        }
    }

    /// The token that the request carries.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        match self {
            Self::Complete { token, .. }
            | Self::Release { token }
            | Self::Abandon { token }
            | Self::Extend { token, .. } => Some(*token),
            Self::Acquire { .. } | Self::Get | Self::Wait { .. } | Self::List => None,
        }
    }

    /// The arguments as JSON, without name and key.
    #[must_use]
    pub fn request(&self) -> Value {
        match self {
            Self::Acquire { attempt, mark, lease_ms, ttl_ms } => json!({
                "attempt": attempt, "mark": mark, "lease_ms": lease_ms, "ttl_ms": ttl_ms
            }),
            Self::Complete { token, mark, ttl_ms } => {
                json!({ "token": token, "mark": mark, "ttl_ms": ttl_ms })
            }
            Self::Release { token } | Self::Abandon { token } => json!({ "token": token }),
            Self::Extend { token, lease_ms } => json!({ "token": token, "lease_ms": lease_ms }),
            Self::Wait { timeout_ms } => json!({ "timeout_ms": timeout_ms }),
            Self::Get | Self::List => json!({}),
        }
    }

    fn read(name: &str, request: &Value) -> Option<Self> {
        let text = |field: &str| Some(request[field].as_str()?.to_owned());
        let number = |field: &str| request[field].as_u64();
        Some(match name {
            "acquire" => Self::Acquire {
                attempt: text("attempt")?,
                mark: text("mark")?,
                lease_ms: number("lease_ms")?,
                ttl_ms: number("ttl_ms")?,
            },
            "complete" => Self::Complete {
                token: number("token")?,
                mark: text("mark")?,
                ttl_ms: number("ttl_ms"),
            },
            "release" => Self::Release { token: number("token")? },
            "abandon" => Self::Abandon { token: number("token")? },
            "extend" => Self::Extend { token: number("token")?, lease_ms: number("lease_ms")? },
            "get" => Self::Get,
            "wait" => Self::Wait { timeout_ms: number("timeout_ms")? },
            "list" => Self::List,
            _ => return None,
        })
    }
}

/// What the client may conclude about a request.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// Decided by the log or by a linearizable read. This is the body, which has an `at`.
    Answered(Value),
    /// The request had no effect and never will, for this reason.
    Refused(String),
    /// The command may have committed or may still commit, for this reason.
    Unknown(String),
}

impl Outcome {
    /// The body of an answer.
    #[must_use]
    pub fn body(&self) -> Option<&Value> {
        match self {
            Self::Answered(body) => Some(body),
            Self::Refused(_) | Self::Unknown(_) => None,
        }
    }

    /// Whether the command may have committed or may still commit.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }
}

/// One request and its outcome.
#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    /// The process that sent it. After an unknown outcome, a process sends no more requests.
    pub process: u64,
    /// The key of the record. All records of a run have the same scope.
    pub key: String,
    /// The operation.
    pub op: Op,
    /// When the request was sent, in nanoseconds since the start of the run.
    pub started: u64,
    /// When the request's outcome was known, in nanoseconds since the start of the run.
    pub ended: u64,
    /// The outcome.
    pub outcome: Outcome,
}

/// Collects the requests of a run. Threads may share it.
#[derive(Debug)]
pub struct History {
    origin: Instant,
    events: Mutex<Vec<Event>>,
}

impl Default for History {
    fn default() -> Self {
        Self { origin: Instant::now(), events: Mutex::default() }
    }
}

impl History {
    /// Nanoseconds since the start of the run.
    #[must_use]
    pub fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Adds a request.
    ///
    /// # Panics
    /// When another thread has panicked while it added one.
    pub fn add(&self, event: Event) {
        self.events.lock().unwrap().push(event);
    }

    /// All requests so far.
    ///
    /// # Panics
    /// When a thread has panicked while it added one.
    #[must_use]
    pub fn events(&self) -> Vec<Event> {
        self.events.lock().unwrap().clone()
    }
}

/// One line of a history file: the start or the end of a request.
struct Line<'a> {
    t: u64,
    /// `invoke`, `ok`, `fail` or `info`.
    kind: &'static str,
    event: &'a Event,
}

/// The lines of all requests, sorted by time.
fn lines(events: &[Event]) -> Vec<Line<'_>> {
    let mut lines: Vec<Line<'_>> = Vec::with_capacity(2 * events.len());
    for event in events {
        let kind = match &event.outcome {
            // This includes refusals with an `at`. They show the record's state, as reads do.
            Outcome::Answered(_) => "ok",
            Outcome::Refused(_) => "fail",
            Outcome::Unknown(_) => "info",
        };
        lines.push(Line { t: event.started, kind: "invoke", event });
        lines.push(Line { t: event.ended, kind, event });
    }
    // With equal times, ends come before starts. Then the two requests do not overlap.
    lines.sort_by_key(|line| (line.t, line.kind == "invoke"));
    lines
}

/// Writes a history as JSON lines.
///
/// # Errors
/// The writer's own.
pub fn write(events: &[Event], mut to: impl Write) -> io::Result<()> {
    for Line { t, kind, event } in lines(events) {
        let mut line = json!({
            "type": kind, "process": event.process, "f": event.op.name(), "key": event.key, "t": t,
        });
        match &event.outcome {
            _ if kind == "invoke" => line["request"] = event.op.request(),
            Outcome::Answered(body) => {
                line["now_ms"] = body["at"]["now_ms"].clone();
                line["index"] = body["at"]["index"].clone();
                line["answer"] = body.clone();
            }
            Outcome::Refused(why) | Outcome::Unknown(why) => line["why"] = why.as_str().into(),
        }
        writeln!(to, "{line}")?;
    }
    to.flush()
}

/// Writes a history in the EDN format of Jepsen's own checkers.
///
/// # Errors
/// The writer's own.
pub fn write_edn(events: &[Event], mut to: impl Write) -> io::Result<()> {
    for (index, Line { t, kind, event }) in lines(events).into_iter().enumerate() {
        let (process, f, key) = (event.process, event.op.name(), edn(&json!(event.key)));
        let value = match &event.outcome {
            _ if kind == "invoke" => event.op.request(),
            Outcome::Answered(body) => body.clone(),
            Outcome::Refused(why) | Outcome::Unknown(why) => json!({ "why": why }),
        };
        let value = edn(&value);
        writeln!(
            to,
            "{{:index {index}, :time {t}, :type :{kind}, :process {process}, :f :{f}, \
             :value [{key} {value}]}}"
        )?;
    }
    to.flush()
}

/// A JSON value as EDN. Names of members become keywords.
fn edn(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(edn).collect::<Vec<_>>().join(" "))
        }
        Value::Object(members) => {
            let members = members.iter().map(|(name, value)| format!(":{name} {}", edn(value)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(", "))
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => value.to_string(),
    }
}

/// Reads a history that [`write()`] wrote. A request without an end has an unknown outcome.
///
/// # Errors
/// The reader's own, or `InvalidData` with the number of a line that does not belong to a history.
pub fn read(from: impl BufRead) -> io::Result<Vec<Event>> {
    let mut open: BTreeMap<u64, Event> = BTreeMap::new();
    let mut events = Vec::new();
    for (number, line) in from.lines().enumerate() {
        let wrong = || {
            let what = format!("line {} is not an event of a history", number + 1);
            io::Error::new(io::ErrorKind::InvalidData, what)
        };
        let line: Value = serde_json::from_str(&line?).map_err(|_| wrong())?;
        let process = line["process"].as_u64().ok_or_else(wrong)?;
        let t = line["t"].as_u64().ok_or_else(wrong)?;
        let why = || line["why"].as_str().unwrap_or_default().to_owned();
        let outcome = match line["type"].as_str() {
            Some("invoke") => {
                let (name, key) = (line["f"].as_str(), line["key"].as_str());
                let op = Op::read(name.unwrap_or_default(), &line["request"]).ok_or_else(wrong)?;
                let key = key.ok_or_else(wrong)?.to_owned();
                let outcome = Outcome::Unknown("no end".to_owned());
                let event = Event { process, key, op, started: t, ended: u64::MAX, outcome };
                if open.insert(process, event).is_some() {
                    return Err(wrong());
                }
                continue;
            }
            Some("ok") => Outcome::Answered(line["answer"].clone()),
            Some("fail") => Outcome::Refused(why()),
            Some("info") => Outcome::Unknown(why()),
            _ => return Err(wrong()),
        };
        let event = open.remove(&process).ok_or_else(wrong)?;
        events.push(Event { ended: t, outcome, ..event });
    }
    events.extend(open.into_values());
    Ok(events)
}

/// Writes a history to a new temporary file, and returns its path. The file is not deleted.
///
/// # Panics
/// When it cannot be written.
#[must_use]
pub fn keep(events: &[Event]) -> PathBuf {
    let kept = tempfile::Builder::new().prefix("tenure-history-").suffix(".jsonl").tempfile();
    let (file, path) = kept.unwrap().keep().unwrap();
    write(events, io::BufWriter::new(file)).unwrap();
    path
}

/// The state machine's command for an operation, or `None` for a read.
///
/// # Panics
/// When the token, the attempt or the mark is not valid.
#[must_use]
pub fn command_of(op: &Op, name: Name) -> Option<Command> {
    let token = |token: &u64| Token::new(*token).unwrap();
    Some(match op {
        Op::Acquire { attempt, mark, lease_ms, ttl_ms } => Command::Acquire(Acquire {
            name,
            attempt: Attempt::new(attempt.as_str()).unwrap(),
            holder: Holder::new(mark.as_str()).unwrap(),
            lease_ms: *lease_ms,
            ttl_ms: *ttl_ms,
            fingerprint: None,
            not_after_ms: None,
        }),
        Op::Complete { token: held, mark, ttl_ms } => {
            let payload = Payload::new(None, mark.as_bytes().to_vec(), Default::default());
            let payload = Some(payload.unwrap().into());
            Command::Complete(Complete {
                name,
                token: token(held),
                ttl_ms: *ttl_ms,
                payload,
                not_after_ms: None,
            })
        }
        Op::Release { token: held } => {
            Command::Release(Release { name, token: token(held), not_after_ms: None })
        }
        Op::Abandon { token: held } => {
            Command::Abandon(Release { name, token: token(held), not_after_ms: None })
        }
        Op::Extend { token: held, lease_ms } => Command::Extend(Extend {
            name,
            token: token(held),
            lease_ms: *lease_ms,
            not_after_ms: None,
        }),
        Op::Get | Op::Wait { .. } | Op::List => return None,
    })
}

/// What a listing says of one key: its record and `at`. If the key is not in the listing, `code` is
/// `absent`, as in the answer to a get.
#[must_use]
pub fn listed(listing: &Value, key: &str) -> Value {
    let mut records = listing["records"].as_array().into_iter().flatten();
    let record = records.find(|record| record["key"] == key).and_then(Value::as_object);
    let Some(mut record) = record.cloned() else {
        return json!({ "code": "absent", "at": listing["at"] });
    };
    record.remove("scope");
    record.remove("key");
    record.insert("at".to_owned(), listing["at"].clone());
    record.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events() -> Vec<Event> {
        let event = |process, op, started, ended, outcome| Event {
            process,
            key: "k".to_owned(),
            op,
            started,
            ended,
            outcome,
        };
        let body = json!({ "code": "absent", "at": { "index": 3, "now_ms": 9 } });
        vec![
            event(1, Op::Get, 0, 5, Outcome::Answered(body)),
            event(2, Op::Release { token: 7 }, 1, 6, Outcome::Refused("no_leader".to_owned())),
            event(1, Op::Extend { token: 7, lease_ms: 9 }, 6, 9, Outcome::Unknown("x".to_owned())),
        ]
    }

    #[test]
    fn a_history_is_written_and_read_without_change() {
        let mut lines = Vec::new();
        write(&events(), &mut lines).unwrap();
        assert_eq!(read(&lines[..]).unwrap(), events());
        let cut = lines.len()
            - 1
            - lines[..lines.len() - 1].iter().rev().position(|b| *b == b'\n').unwrap();
        let last = read(&lines[..cut]).unwrap().pop().unwrap();
        assert_eq!((last.ended, last.outcome.is_unknown()), (u64::MAX, true));
    }

    #[test]
    fn an_invalid_line_is_reported_by_its_number() {
        let error = read(&b"{\"type\":\"ok\",\"process\":1,\"t\":3}\n"[..]).unwrap_err();
        assert_eq!(error.to_string(), "line 1 is not an event of a history");
    }

    #[test]
    fn the_edn_format_has_keywords_and_nil() {
        let mut text = Vec::new();
        write_edn(&events()[..1], &mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        let first = "{:index 0, :time 0, :type :invoke, :process 1, :f :get, :value [\"k\" {}]}";
        assert_eq!(text.lines().next(), Some(first));
        assert!(text.contains(":code \"absent\""), "{text}");
    }
}
