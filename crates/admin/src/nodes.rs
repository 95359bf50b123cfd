//! Asks the nodes of a cluster over HTTP, for the commands of operators.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hyper::Method;
use tenure_api::handshake::{Hello, Role};
use tenure_api::{Code, Content, Response};
use tenure_command_io::access::Access;
use tenure_command_io::durations::Millis;
use tenure_command_io::http::{self, Answer, HttpError, Keys};
use tenure_command_io::input::{List, list};
use tenure_command_io::output::{self, Format, say};
use tenure_transport::{Connection, DialError, DialTimeouts, Dialler, Tcp};

/// The nodes that are asked by default: those of `tenure dev`.
pub(crate) const ENDPOINTS: &str = "127.0.0.1:7601,127.0.0.1:7602,127.0.0.1:7603";
/// After this time without an answer, the next node is asked, too.
const NEXT_ATTEMPT_DELAY: Duration = Duration::from_secs(1);

/// The flags that say how to reach a cluster over HTTP.
#[derive(Debug, clap::Args)]
pub struct Nodes {
    /// Node addresses, HTTP or RPC, tried in order [default: 127.0.0.1:7601 to 7603]
    #[arg(
        long,
        global = true,
        env = "TENURE_ENDPOINTS",
        value_name = "HOST:PORT,..",
        value_parser = list(http::address)
    )]
    endpoints: Vec<List<String>>,
    /// How long to wait for a response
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
    pub(crate) fn deadline(&self) -> Duration {
        self.deadline.duration()
    }

    /// Sends one request, as `Nodes::ask` does.
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
    ) -> Result<Answer, ExitCode> {
        self.request_to(&self.cluster()?, method, path, body).await
    }

    /// As [`Nodes::request`], for a series of requests that reads the CA and the credential once.
    pub(crate) async fn request_to(
        &self,
        cluster: &(Vec<String>, Keys),
        method: Method,
        path: &str,
        body: Option<serde_json::Value>,
    ) -> Result<Answer, ExitCode> {
        let body = body.map(|body| body.to_string());
        let ask = async |client: &http::Client, address: &str, limit| {
            client.request(address, method.clone(), path, body.clone(), limit).await
        };
        self.ask_in(cluster, method != Method::GET, ask).await
    }

    /// Calls `ask` with a client, the address of the first node that answers, and the time limit.
    /// `changes` tells whether the request may have had an effect if its answer is lost.
    ///
    /// # Errors
    /// The exit code, if there is no answer. The reason is printed.
    pub(crate) async fn ask(
        &self,
        changes: bool,
        ask: impl AsyncFn(&http::Client, &str, Duration) -> Result<Answer, HttpError>,
    ) -> Result<Answer, ExitCode> {
        self.ask_in(&self.cluster()?, changes, ask).await
    }

    /// As [`Nodes::ask`], with these endpoints and keys.
    pub(crate) async fn ask_in(
        &self,
        (endpoints, keys): &(Vec<String>, Keys),
        changes: bool,
        ask: impl AsyncFn(&http::Client, &str, Duration) -> Result<Answer, HttpError>,
    ) -> Result<Answer, ExitCode> {
        let (client, limit) = (http::Client::new(keys.clone()), self.deadline.duration());
        let fail = |error: HttpError, code: Code| {
            say(format_args!("tenure: {:#}", anyhow::Error::from(error)));
            output::exit(code.row().exit)
        };
        let address = match self.responsive(&client, endpoints).await {
            Ok(address) => address,
            Err(Some(error)) => return Err(fail(error, Code::NoLeader)),
            Err(None) => return Err(output::exit(Code::NoLeader.row().exit)),
        };
        let answer = match ask(&client, address, limit).await {
            // It may be an RPC port. Then the request had no effect there.
            Err(error @ HttpError::Http { .. }) => match http_address(keys, address).await {
                Ok(http) => ask(&client, &http, limit).await.map_err(|error| error.behind(address)),
                Err(dial) if matches!(dial.downcast_ref(), Some(DialError::Protocol { .. })) => {
                    say(format_args!("tenure: {dial}"));
                    return Err(ExitCode::FAILURE);
                }
                Err(dial) if matches!(dial.downcast_ref(), Some(DialError::OnlyTls { .. })) => {
                    say(format_args!("tenure: {dial}"));
                    return Err(output::exit(Code::NoLeader.row().exit));
                }
                Err(_) => Err(error),
            },
            answer => answer,
        };
        answer.map_err(|error| match changes && error.may_have_had_effect() {
            true => fail(error, Code::OutcomeUnknown),
            false => fail(error, Code::NoLeader),
        })
    }

    /// Gets `path` from one node after the other, until `read` accepts an answer. Each node has at most
    /// `limit`. Also returns the HTTP address that has answered.
    ///
    /// # Errors
    /// The exit code, if the CA or the credential cannot be read. The reason is printed.
    pub async fn find<T>(
        &self,
        path: &str,
        limit: Duration,
        read: impl Fn(&Answer) -> Option<T>,
    ) -> Result<Option<(T, String)>, ExitCode> {
        let ((endpoints, keys), limit) = (self.cluster()?, limit.min(self.deadline.duration()));
        let client = http::Client::new(keys.clone());
        let get = async |address: &str| {
            let mut http = address.to_owned();
            let mut answer = client.request(address, Method::GET, path, None, limit).await;
            if let Err(HttpError::Http { .. }) = answer {
                http = http_address(&keys, address).await.map_err(drop)?;
                answer = client.request(&http, Method::GET, path, None, limit).await;
            }
            answer.ok().and_then(|answer| Some((read(&answer)?, http))).ok_or(())
        };
        Ok(first_success(endpoints.iter().map(|address| get(address))).await.ok())
    }

    /// A client with the command's credential, for an address that is no endpoint.
    pub(crate) fn client(&self) -> Result<http::Client, ExitCode> {
        self.cluster().map(|(_, keys)| http::Client::new(keys))
    }

    pub(crate) fn cluster(&self) -> Result<(Vec<String>, Keys), ExitCode> {
        self.access.cluster(&self.endpoints, ENDPOINTS).map_err(|invalid| {
            say(format_args!("tenure: {invalid}"));
            output::exit(Code::InvalidArgument.row().exit)
        })
    }

    /// The first endpoint that answers at all. A frozen node still accepts connections, and a change
    /// that was sent to it could not be sent to another.
    async fn responsive<'a>(
        &self,
        client: &http::Client,
        endpoints: &'a [String],
    ) -> Result<&'a str, Option<HttpError>> {
        if let [only] = endpoints {
            return Ok(only);
        }
        let limit = self.deadline.duration();
        let probes = endpoints.iter().map(|address| async move {
            match client.request(address, Method::GET, "/livez", None, limit).await {
                Err(error @ (HttpError::Connect { .. } | HttpError::Timeout { .. })) => Err(error),
                Ok(_) | Err(_) => Ok(address.as_str()),
            }
        });
        first_success(probes).await
    }
}

/// The first result of the attempts, or else the last error. The next one begins as soon as one has
/// failed, or after [`NEXT_ATTEMPT_DELAY`]; the earlier ones go on.
async fn first_success<T, E>(
    mut attempts: impl ExactSizeIterator<Item = impl Future<Output = Result<T, E>>>,
) -> Result<T, Option<E>> {
    let (mut running, mut failed) = (FuturesUnordered::new(), None);
    loop {
        running.extend(attempts.next());
        tokio::select! {
            ended = running.next() => match ended {
                Some(Ok(found)) => return Ok(found),
                Some(Err(error)) => failed = Some(error),
                None => return Err(failed),
            },
            () = tokio::time::sleep(NEXT_ATTEMPT_DELAY), if attempts.len() > 0 => {}
        }
    }
}

/// The HTTP address of the node behind an RPC address.
pub(crate) async fn http_address(keys: &Keys, rpc: &str) -> anyhow::Result<String> {
    let hello = Hello { credential: keys.credential.clone(), ..Hello::new(None, Role::Client) };
    let net: &dyn Dialler = keys.tls.as_ref().map_or(&Tcp, |tls| tls);
    let connection =
        Connection::dial(net, http::host_port(rpc), hello, DialTimeouts::default()).await?;
    let http = connection.http().map(str::to_owned);
    http.with_context(|| format!("{rpc} is an RPC address: pass the node's HTTP address"))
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
