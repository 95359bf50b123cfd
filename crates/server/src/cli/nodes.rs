//! Asks the nodes of a cluster over HTTP, for the commands of operators.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use hyper::Method;
use tenure_api::greeting::{Hello, Role};
use tenure_api::{Code, Content, Response};
use tenure_transport::{Connection, DialError, DialTimeouts, Dialler, Tcp};

use super::access::{Access, Keys};
use super::durations::Millis;
use super::http::{self, Answer, HttpError};
use super::output::{self, Format, say};

/// The nodes that are asked by default: those of `tenure dev`.
pub(super) const ENDPOINTS: &str =
    "http://127.0.0.1:7601,http://127.0.0.1:7602,http://127.0.0.1:7603";

/// The flags that say how to reach a cluster over HTTP.
#[derive(Debug, clap::Args)]
pub(crate) struct Nodes {
    /// Addresses of some nodes, HTTP or RPC, tried in turn; any node will do
    #[arg(
        long,
        alias = "http",
        global = true,
        env = "TENURE_ENDPOINTS",
        value_name = "HOST:PORT,..",
        value_delimiter = ',',
        value_parser = http::address,
        default_value = ENDPOINTS
    )]
    endpoints: Vec<String>,
    /// How long to wait for an answer
    #[arg(
        long,
        global = true,
        env = "TENURE_DEADLINE",
        value_name = "DURATION",
        default_value = "30s"
    )]
    deadline: Millis,
    #[command(flatten)]
    access: Access,
}

impl Nodes {
    /// Sends one request, as [`Nodes::ask`] does.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
    ) -> Result<Answer, ExitCode> {
        let body = body.map(|body| body.to_string());
        let ask = async |client: &http::Client, address: &str, limit| {
            client.request(address, method.clone(), path, body.clone(), limit).await
        };
        self.ask(method != Method::GET, ask).await
    }

    /// Calls `ask` with a client, the address of each node and the time limit, until one can be
    /// connected. `changes` tells whether the request may have had an effect if its answer is lost.
    ///
    /// # Errors
    /// The exit code, if there is no answer. The reason is printed.
    pub(crate) async fn ask(
        &self,
        changes: bool,
        ask: impl AsyncFn(&http::Client, &str, Duration) -> Result<Answer, HttpError>,
    ) -> Result<Answer, ExitCode> {
        let keys = self.access.keys(&self.endpoints).map_err(|invalid| {
            say(format_args!("tenure: {invalid}"));
            output::exit(Code::InvalidArgument.row().exit)
        })?;
        let (client, limit) = (http::Client::new(keys.clone()), self.deadline.duration());
        let mut failed = Code::NoLeader;
        for address in &self.endpoints {
            let answer = match ask(&client, address, limit).await {
                // It may be an RPC port. Then the request had no effect there.
                Err(error @ HttpError::Http { .. }) => match http_address(&keys, address).await {
                    Ok(http) => ask(&client, &http, limit).await,
                    Err(dial)
                        if matches!(dial.downcast_ref(), Some(DialError::Protocol { .. })) =>
                    {
                        say(format_args!("tenure: {dial}"));
                        return Err(ExitCode::FAILURE);
                    }
                    Err(_) => Err(error),
                },
                answer => answer,
            };
            match answer {
                Ok(answer) => return Ok(answer),
                // Nothing was sent. Only the reason of the last node is printed.
                Err(HttpError::Connect { .. }) if Some(address) != self.endpoints.last() => {}
                Err(error) => {
                    if changes && error.may_have_had_effect() {
                        failed = Code::OutcomeUnknown;
                    }
                    say(format_args!("tenure: {:#}", anyhow::Error::from(error)));
                    break;
                }
            }
        }
        Err(output::exit(failed.row().exit))
    }
}

/// The HTTP address of the node behind an RPC address.
pub(super) async fn http_address(keys: &Keys, rpc: &str) -> anyhow::Result<String> {
    let hello = Hello { credential: keys.credential.clone(), ..Hello::new(None, Role::Client) };
    let net: &dyn Dialler = keys.tls.as_ref().map_or(&Tcp, |tls| tls);
    let connection =
        Connection::dial(net, http::host_port(rpc), hello, DialTimeouts::default()).await?;
    let http = connection.http().map(str::to_owned);
    http.with_context(|| format!("{rpc} is an RPC address: give its HTTP address"))
}

/// Prints an answer, and returns its exit code.
pub(crate) fn print(format: Format, answer: &Answer) -> anyhow::Result<ExitCode> {
    let is_problem = answer.status >= 400;
    let content = Some(if is_problem { Content::Problem } else { Content::Json });
    let (status, body) = (answer.status, answer.body.to_vec());
    output::response(format, &Response { status, content, body, retry_after_s: None })?;
    if !is_problem {
        return Ok(ExitCode::SUCCESS);
    }
    Ok(output::exit(exit_code(answer)))
}

/// The exit code for a problem.
pub(crate) fn exit_code(problem: &Answer) -> u8 {
    let problem: serde_json::Value = serde_json::from_slice(&problem.body).unwrap_or_default();
    let code = problem.get("code").and_then(|code| code.as_str()).and_then(Code::named);
    code.map_or(1, |code| code.row().exit)
}
