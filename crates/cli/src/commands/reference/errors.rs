//! The page of errors and exit codes, from the table of problems and the command line's help.

use tenure_api::{Code, Outcome};

use super::{check_page, table};
use crate::commands::EXIT_CODES;

fn advice(code: Code) -> &'static str {
    match code {
        Code::InvalidArgument => "`field` names the value; see the [limits](limits.md)",
        Code::Unauthenticated => {
            "Send [a credential](../operate/security.md#give-a-client-a-credential) that has not expired or been revoked"
        }
        Code::Forbidden => "Add the host name to `--hosts`. Cross-origin requests are not allowed",
        Code::PermissionDenied => "`verb` names the missing permission",
        Code::Absent => "It was never acquired, or was released, erased or has expired",
        Code::NotFound => "Check the path",
        Code::MethodNotAllowed => "The `Allow` header lists the methods",
        Code::InProgress => {
            "Wait, or retry after `retry_after_ms`. With `expired: true`, [an operator must resolve the lease](../use/at-most-once.md)"
        }
        Code::TooLate => "Retry with a later `not_after_ms`",
        Code::VersionNotFinalized => "[Finish the upgrade](../operate/upgrade.md)",
        Code::LastAdmin => "Create another admin credential first",
        Code::CredentialsFull => "Revoke unused credentials, or rotate with a shorter overlap",
        Code::PartlyComplete => "Read the record at `position`, or acquire the others without it",
        Code::LeaseLost => "Stop the action. `reason` is `absent`, `stolen` or `completed`",
        Code::PayloadTooLarge => "You still hold the lease: complete with a smaller result",
        Code::NotLeader => "The request disabled forwarding; send it to `leader`",
        Code::FingerprintMismatch => {
            "Use a new key for [a different request](../use/values.md#fingerprints)"
        }
        Code::Overloaded => "Retry after the seconds in the `Retry-After` header",
        Code::QuotaExceeded => {
            "Raise [the quota](../operate/teams.md#quotas). A rate recovers after `Retry-After` seconds"
        }
        Code::Internal => "Find `request_id` in the node's log, and report the bug",
        Code::NoLeader => {
            "If it persists, see [the runbook](../operate/runbook.md#there-is-no-leader)"
        }
        Code::ShuttingDown => "Retry on another node",
        Code::Restoring => {
            "[The hold](../operate/disaster-recovery.md#after-a-restore-or-recovery) ends after `Retry-After` seconds"
        }
        Code::OutcomeUnknown => "Retry with the same attempt or token",
        Code::StorageFull => "See [the runbook](../operate/runbook.md#a-disk-is-almost-full)",
    }
}

fn row(code: Code) -> [String; 6] {
    let row = code.row();
    let outcome = match row.outcome {
        Outcome::Refused => "refused",
        Outcome::Unknown => "**unknown**",
    };
    [
        format!("`{}`", row.code),
        row.status.to_string(),
        outcome.to_owned(),
        if row.retryable { "yes" } else { "no" }.to_owned(),
        row.exit.to_string(),
        format!("{}. {}.", row.title, advice(code)),
    ]
}

#[test]
fn the_page_of_errors_has_those_of_the_code() {
    let head = ["code", "status", "outcome", "retryable", "exit code", "meaning, and what to do"];
    let codes = table(head, Code::ALL.map(row));
    let (exit_codes, _) = EXIT_CODES.split_once("\n\nTry it:").unwrap();
    let page = format!(
        "# Errors and exit codes

## Errors

An error is an RFC 9457 problem with `code`, `status`, `detail`, `outcome` and `retryable`.

- `\"outcome\":\"refused\"`: this request changed nothing, and never will.
- `\"outcome\":\"unknown\"`: it may have committed, or may still commit. The same holds if no response arrives.
  A retry with the same attempt or token is safe, and the clients retry for you.

{codes}
`overloaded` and `no_leader` can also have a `cause`, which does not change how you retry. More causes may
be added.

| code | `cause` | meaning |
|---|---|---|
| `overloaded` | `damaged` | This node's data [is damaged](../operate/runbook.md#a-node-is-damaged). Use another node. |
| `overloaded` | `behind` | This node is still catching up. Use another node. |
| `overloaded` | `slow_disk` | This node's disk did not deliver the record in time. |
| `overloaded` | `rate_limit` | The credential has exceeded `--credential-rate`. |
| `overloaded` | `backup_running`, `search_running` | A node runs one backup and one search at a time. |
| `no_leader` | `no_quorum` | There is a leader, but a majority of the voters has not responded to it in time. |
| `no_leader` | `unreachable` | The leader, or the member that you named, cannot be reached from this node. |

The [middleware](../use/middleware.md#errors) and the [clients](../use/clients.md#errors) have their own errors.

## Exit codes

```text
{exit_codes}
```

[`tenure crash-test`](../use/crash-test.md) and [`tenure chaos`](../use/testing.md#a-whole-service-under-faults) have their own exit codes. `tenure doctor`
exits with 1 if it finds a problem.
"
    );
    check_page("errors", &page);
}
