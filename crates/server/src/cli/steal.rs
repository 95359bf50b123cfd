//! `tenure steal`: steal policies, and the leases that an operator ends, over HTTP.

use std::process::ExitCode;

use hyper::Method;
use serde_json::json;

use super::nodes::{self, Nodes};
use super::output::Format;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tenure steal policy payouts manual         # no expired lease of this scope is taken over
  tenure steal policy --prefix shop. manual  # nor of any scope that begins so
  tenure list payouts --state in_progress    # which leases are over, and their tokens
  tenure steal hand-over payouts 2026-12 --token 7 --reason 'the bank has no such transfer'

If the action has had its effect, record that instead: `tenure complete` with the same token.")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Set the policy for the records that a scope gets from now on
    ///
    /// A scope's own policy counts first, and then that of its longest prefix. Under a manual prefix,
    /// auto makes an exception, which ends with that prefix.
    #[command(allow_missing_positional = true)]
    Policy {
        /// The scope; with a final * it is a prefix
        #[arg(required_unless_present = "prefix")]
        scope: Option<String>,
        /// All scopes that begin with this; "" is every scope
        #[arg(long, conflicts_with = "scope")]
        prefix: Option<String>,
        /// auto: the next acquire takes an expired lease over; manual: only an operator ends it
        #[arg(value_parser = ["auto", "manual"])]
        steal: String,
    },
    /// List the manual scopes and prefixes, and the exceptions to them
    Policies,
    /// End a lease; the next caller runs the action, and is told that it may have run before
    HandOver(Lease),
    /// End a lease without a trace; the next caller runs the action as if for the first time
    Release(Lease),
}

/// The holder is not stopped. It is refused from its next request on.
#[derive(Debug, clap::Args, serde::Serialize)]
struct Lease {
    /// The scope
    scope: String,
    /// The key
    key: String,
    /// The holder's token, as `tenure get` shows it
    #[arg(long)]
    token: u64,
    /// Why, for the audit and the node's log
    #[arg(long)]
    reason: String,
}

impl Args {
    pub(crate) async fn run(self, format: Format) -> anyhow::Result<ExitCode> {
        let (path, body) = match self.action {
            Action::Policy { scope, prefix, steal } => {
                let (name, value) = super::input::scopes(scope.as_deref(), prefix.as_deref());
                ("/v1/policies", Some(json!({ name: value, "steal": steal.to_lowercase() })))
            }
            Action::Policies => ("/v1/policies", None),
            Action::HandOver(lease) => ("/v1/hand_over", Some(json!(lease))),
            Action::Release(lease) => ("/v1/force_release", Some(json!(lease))),
        };
        let method = if body.is_some() { Method::POST } else { Method::GET };
        self.nodes
            .request(method, path, body)
            .await
            .map_or_else(Ok, |answer| nodes::print(format, &answer))
    }
}
