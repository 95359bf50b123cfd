//! A client without retries: each call sends one request and returns its outcome.

use std::time::Duration;

use tenure_api::Refusal;
use tenure_api::View;
use tenure_api::frame::{Ask, Change, Consistency, Decided, Reply, Waited};
use tenure_api::handshake::{Hello, Role, Secret};
use tenure_state_machine::{Acquire, At, Command, Name};
use tenure_transport::{Connection, DialError, DialTimeouts, Dialler, Tcp};

use super::secured::Access;

/// Longer than any request takes.
const BUDGET: Duration = Duration::from_secs(90);

/// One connection to one node. It never retries.
#[derive(Debug)]
pub struct Caller(Connection);

/// Why a request got no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoAnswer {
    /// The node refused it.
    Refused(Refusal),
    /// The request was never sent.
    NotSent,
    /// The request was sent. Then the connection broke, or no answer came.
    Silence,
}

impl NoAnswer {
    /// Whether a command may still commit.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        match self {
            Self::Refused(refusal) => {
                matches!(refusal, Refusal::OutcomeUnknown | Refusal::Internal { .. })
            }
            Self::NotSent => false,
            Self::Silence => true,
        }
    }
}

impl Caller {
    /// Connects to the node at this RPC address. It must belong to the cluster, if one is given.
    ///
    /// # Errors
    /// [`DialError`].
    pub async fn dial(
        address: &str,
        cluster_id: Option<&str>,
        access: Option<&Access>,
    ) -> Result<Self, DialError> {
        let cluster_id = cluster_id.map(str::to_owned);
        let credential = access.and_then(|access| access.credential.clone()).map(Secret);
        let hello = Hello { credential, ..Hello::new(cluster_id, Role::Client) };
        let net: &dyn Dialler = access.map_or(&Tcp, |access| &access.tls);
        Connection::dial(net, address, hello, DialTimeouts::default()).await.map(Self)
    }

    /// Sends a request once, with a budget that is never used up.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn ask(&self, ask: Ask) -> Result<Reply, NoAnswer> {
        self.ask_as(ask, BUDGET, false).await
    }

    /// Sends a request once, within `budget`. With `forwarded` set, the node must not forward it.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn ask_as(
        &self,
        ask: Ask,
        budget: Duration,
        forwarded: bool,
    ) -> Result<Reply, NoAnswer> {
        match self.0.call(ask, budget, forwarded).await {
            Ok(frame) => frame.reply.map_err(NoAnswer::Refused),
            Err(error) if error.is_sent() => Err(NoAnswer::Silence),
            Err(_) => Err(NoAnswer::NotSent),
        }
    }

    /// Sends a command.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn command(&self, command: Command) -> Result<Decided, NoAnswer> {
        decided(self.ask(Ask::Command { command, wait_ms: 0 }).await)
    }

    /// Sends an acquire that waits up to `wait_ms`.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn acquire(&self, acquire: Acquire, wait_ms: u64) -> Result<Decided, NoAnswer> {
        decided(self.ask(Ask::Command { command: Command::Acquire(acquire), wait_ms }).await)
    }

    /// Reads a record, linearizably.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn get(&self, name: &Name) -> Result<(Option<View>, At), NoAnswer> {
        let ask = Ask::Get { name: name.clone(), consistency: Consistency::Linearizable };
        let reply = self.ask(ask).await?;
        let Reply::Record { view, at } = reply else { panic!("a get was answered {reply:?}") };
        Ok((view, at))
    }

    /// Waits for a record without acquiring it.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn wait(&self, name: &Name, timeout_ms: u64) -> Result<(Waited, At), NoAnswer> {
        let reply = self.ask(Ask::Wait { name: name.clone(), timeout_ms }).await?;
        let Reply::Waited { waited, at } = reply else { panic!("a wait was answered {reply:?}") };
        Ok((waited, at))
    }

    /// Changes the cluster's membership or version.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub async fn change(&self, change: Change) -> Result<(), NoAnswer> {
        self.ask(Ask::Change(change)).await.map(|_| ())
    }
}

fn decided(reply: Result<Reply, NoAnswer>) -> Result<Decided, NoAnswer> {
    let reply = reply?;
    let Reply::Answer(decided) = reply else { panic!("a command was answered {reply:?}") };
    Ok(decided)
}
