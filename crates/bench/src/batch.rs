//! Tenure over HTTP in batches. Each call is one `POST /v1/batch` for several records.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::Method;
use serde::Deserialize;

use crate::http::{self, Answer, COMPLETED, Connection, HttpNode};
use crate::system::{Acquired, System};

/// Commands in a batch.
const COMMANDS: usize = 64;

/// Tenure in batches of 64 commands.
#[derive(Debug)]
pub struct Batch {
    connection: Connection,
    /// The result, in base64.
    payload: Arc<str>,
}

impl Batch {
    /// Sends requests to this node. Completes records with `payload`.
    #[must_use]
    pub fn new(node: HttpNode, payload: &[u8]) -> Self {
        Self { connection: Connection::new(node), payload: STANDARD.encode(payload).into() }
    }

    /// Sends a batch of the commands `op` with these bodies.
    async fn send(
        &self,
        op: &str,
        bodies: impl Iterator<Item = String>,
    ) -> anyhow::Result<Vec<Answer>> {
        #[derive(Deserialize)]
        struct Results {
            results: Vec<Item>,
        }
        #[derive(Deserialize)]
        struct Item {
            body: Answer,
        }
        let commands: Vec<_> = bodies.map(|body| format!(r#"{{"{op}":{body}}}"#)).collect();
        let sent = commands.len();
        let body = Bytes::from(format!(r#"{{"commands":[{}]}}"#, commands.join(",")));
        let (status, answer) = self.connection.ask(Method::POST, "/v1/batch", body).await?;
        if status != 200 {
            bail!("a batch was answered {status}: {}", String::from_utf8_lossy(&answer));
        }
        let answer: Results = serde_json::from_slice(&answer).context("the answer is not valid")?;
        ensure!(answer.results.len() == sent, "{} of {sent} answers", answer.results.len());
        Ok(answer.results.into_iter().map(|item| item.body).collect())
    }
}

/// The keys of the records in one batch. They are as long and as scattered as fresh keys: neighbours
/// in the database would be cheaper.
fn keys(key: &str) -> impl Iterator<Item = String> {
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    let rest = key.get(16..).unwrap_or_default();
    (0..COMMANDS).map(move |number| format!("{:016x}{rest}", hasher.hash_one((key, number))))
}

impl System for Batch {
    type Held = Vec<u64>;
    const WIDTH: u64 = COMMANDS as u64;

    async fn acquire(&self, key: &str) -> anyhow::Result<Acquired<Vec<u64>>> {
        let bodies = keys(key).map(|key| http::acquire(&key));
        let (mut tokens, mut replayed) = (Vec::new(), None);
        for answer in self.send("acquire", bodies).await? {
            match answer.acquired()? {
                Acquired::Held(token) => tokens.push(token),
                Acquired::Replayed(bytes) => replayed = Some(bytes),
            }
        }
        match replayed {
            None => Ok(Acquired::Held(tokens)),
            Some(bytes) if tokens.is_empty() => Ok(Acquired::Replayed(bytes)),
            Some(_) => bail!("some records of a batch were complete, others not"),
        }
    }

    async fn complete(&self, key: &str, tokens: Vec<u64>) -> anyhow::Result<()> {
        let bodies =
            keys(key).zip(tokens).map(|(key, token)| http::complete(&key, token, &self.payload));
        let answers = self.send("complete", bodies).await?;
        answers.into_iter().try_for_each(|answer| answer.expect(&COMPLETED))
    }

    async fn extend(&self, key: &str, tokens: &mut Vec<u64>) -> anyhow::Result<()> {
        let bodies = keys(key).zip(tokens.iter()).map(|(key, token)| http::extend(&key, *token));
        let answers = self.send("extend", bodies).await?;
        answers.into_iter().try_for_each(|answer| answer.expect(&["extended"]))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::system::fresh_key;

    #[test]
    fn the_keys_of_a_batch_are_scattered_and_the_same_for_each_command() {
        let key = fresh_key();
        assert!(keys(&key).eq(keys(&key)));
        assert!(keys(&key).all(|own| own.len() == key.len()));
        let starts: HashSet<_> = keys(&key).map(|own| own[..16].to_owned()).collect();
        assert_eq!(starts.len(), COMMANDS);
    }
}
