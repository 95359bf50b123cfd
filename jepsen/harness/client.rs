//! An HTTP client that sends each request once, to a random node, and classifies its outcome.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};
use tenure_checkers::history::{HUNG_UP, Op, Outcome};
use tenure_checkers::load::{Request, SCOPE};

use crate::http::Connection;

/// Timeout for an answer. It is a little longer than the request timeout of a node.
const ANSWER: Duration = Duration::from_secs(4);

/// A client with at most one open connection to each node.
#[derive(Debug, Default)]
pub struct Client {
    nodes: Vec<String>,
    connections: HashMap<String, Connection>,
}

impl Client {
    /// Sets the nodes to send to, by their HTTP addresses.
    pub fn set_nodes(&mut self, nodes: &[String]) {
        nodes.clone_into(&mut self.nodes);
    }

    /// Sends one request, or several commands as a batch. Returns the outcome of each.
    ///
    /// # Panics
    /// When no nodes were set.
    pub fn send(&mut self, requests: &[Request], rng: &mut impl rand::Rng) -> Vec<Outcome> {
        let node = self.nodes.choose(rng).unwrap().clone();
        let all = |outcome: Outcome| vec![outcome; requests.len()];
        let mut connection = match self.connections.remove(&node).filter(Connection::is_open) {
            Some(open) => open,
            None => match Connection::open(&node) {
                Ok(open) => {
                    open.stream().set_read_timeout(Some(ANSWER)).unwrap();
                    open
                }
                Err(error) => return all(Outcome::Refused(format!("not connected: {error}"))),
            },
        };
        match exchange(&mut connection, requests) {
            Ok(outcomes) => {
                self.connections.insert(node, connection);
                outcomes
            }
            Err(error) => all(Outcome::Unknown(error.to_string())),
        }
    }

    /// Sends a request on a new connection, and closes it if there is no answer after `after`.
    ///
    /// # Panics
    /// When no nodes were set.
    pub fn send_and_hang_up(
        &mut self,
        request: &Request,
        after: Duration,
        rng: &mut impl rand::Rng,
    ) -> Outcome {
        let opened = Connection::open(self.nodes.choose(rng).unwrap());
        let mut connection = match opened {
            Ok(open) => open,
            Err(error) => return Outcome::Refused(format!("not connected: {error}")),
        };
        connection.stream().set_read_timeout(Some(after)).unwrap();
        exchange_one(&mut connection, request)
            .unwrap_or_else(|_| Outcome::Unknown(HUNG_UP.to_owned()))
    }
}

fn exchange(connection: &mut Connection, requests: &[Request]) -> io::Result<Vec<Outcome>> {
    if let [request] = requests {
        return Ok(vec![exchange_one(connection, request)?]);
    }
    let commands = requests.iter().map(|request| json!({ request.op.name(): body_of(request) }));
    let batch = json!({ "commands": commands.collect::<Vec<_>>() }).to_string();
    let answer = read(&connection.ask("POST", "/v1/batch", &[], batch.as_bytes())?.body);
    let outcomes = requests.iter().enumerate().map(|(place, request)| {
        let decided = &answer["results"][place]["body"];
        // Without results, the whole batch was refused, or its outcome is unknown.
        outcome_of(request, if decided.is_null() { &answer } else { decided }.clone())
    });
    Ok(outcomes.collect())
}

fn exchange_one(connection: &mut Connection, request: &Request) -> io::Result<Outcome> {
    let key = &request.key;
    let answer = match &request.op {
        Op::Get => connection.ask("GET", &format!("/v1/scopes/{SCOPE}/keys/{key}"), &[], b"")?,
        // The key itself is the first one with this prefix.
        Op::List => {
            let path = format!("/v1/scopes/{SCOPE}/keys?prefix={key}&page_size=1");
            connection.ask("GET", &path, &[], b"")?
        }
        Op::Acquire { .. }
        | Op::Complete { .. }
        | Op::Release { .. }
        | Op::Abandon { .. }
        | Op::Extend { .. }
        | Op::Wait { .. } => {
            let (path, body) = (format!("/v1/{}", request.op.name()), body_of(request).to_string());
            connection.ask("POST", &path, &[], body.as_bytes())?
        }
    };
    Ok(outcome_of(request, read(&answer.body)))
}

/// The body of a request that is a POST.
fn body_of(request: &Request) -> Value {
    let mut body = match &request.op {
        Op::Acquire { attempt, mark, lease_ms, ttl_ms } => json!({
            "attempt": attempt, "holder": mark, "lease_ms": lease_ms, "ttl_ms": ttl_ms
        }),
        Op::Complete { token, .. } => {
            json!({ "token": token, "payload": { "text": request.payload() } })
        }
        Op::Release { .. }
        | Op::Abandon { .. }
        | Op::Extend { .. }
        | Op::Wait { .. }
        | Op::Get
        | Op::List => request.op.request(),
    };
    if let Op::Complete { ttl_ms: Some(ttl_ms), .. } = &request.op {
        body["ttl_ms"] = (*ttl_ms).into();
    }
    if request.wait_ms > 0 {
        body["wait_ms"] = request.wait_ms.into();
    }
    body["scope"] = SCOPE.into();
    body["key"] = request.key.as_str().into();
    body
}

fn read(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_else(|error| json!({ "code": error.to_string() }))
}

fn outcome_of(request: &Request, body: Value) -> Outcome {
    let code = body["code"].as_str().unwrap_or_default();
    if body["at"].is_object() {
        Outcome::Answered(request.answer(body))
    } else if body["outcome"] == "refused" {
        Outcome::Refused(code.to_owned())
    } else {
        Outcome::Unknown(code.to_owned())
    }
}
