//! The page of limits, from their constants.

use tenure_api::{body, defaults, frame};
use tenure_state_machine::{limits, placement};

use super::{check_page, table};

/// A number in the largest of these units that divides it.
fn scaled(number: u64, units: &[(u64, &str)]) -> String {
    let (size, unit) = units.iter().find(|(size, _)| number.is_multiple_of(*size)).unwrap();
    format!("{} {unit}", number / size)
}

fn time(ms: u64) -> String {
    const HOUR: u64 = 3_600_000;
    scaled(ms, &[(24 * HOUR, "d"), (HOUR, "h"), (60_000, "min"), (1000, "s"), (1, "ms")])
}

fn size(bytes: usize) -> String {
    scaled(bytes as u64, &[(1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")])
}

/// A table of limits. Each row has a name, and then the arguments of `format!`.
macro_rules! rows {
    ($($what:literal => $text:literal $(, $value:expr)*;)*) => {
        table(["what", "limit"], [$([$what.to_owned(), format!($text $(, $value)*)]),*])
    };
}

fn records() -> String {
    rows! {
        "scope" => "1 to {} characters, without `:`", limits::SCOPE_CHARS;
        "key" => "1 to {} characters", limits::KEY_CHARS;
        "attempt" => "1 to {} characters", limits::ATTEMPT_CHARS;
        "holder" => "{} characters", limits::HOLDER_CHARS;
        "fingerprint" => "{} to {} hex digits", limits::FINGERPRINT_MIN, limits::FINGERPRINT_MAX;
        "lease" => "{} to {}; {} by default",
            time(limits::LEASE_MIN_MS), time(limits::LEASE_MAX_MS), time(limits::LEASE_DEFAULT_MS);
        "ttl" => "{} to {}; {} by default",
            time(limits::TTL_MIN_MS), time(limits::TTL_MAX_MS), time(limits::TTL_DEFAULT_MS);
        "result body" => "{}", size(limits::BODY_BYTES);
        "result media type" => "{}", size(limits::TYPE_BYTES);
        "result attributes" => "{}, with {} in total",
            limits::ATTRIBUTES, size(limits::ATTRIBUTES_BYTES);
        "token" => "1 to {}, the largest exact JSON integer", limits::TOKEN_MAX;
    }
}

fn requests() -> String {
    rows! {
        "wait per request" => "{}", time(limits::WAIT_MAX_MS);
        "batch" => "{} commands, with {} of results, including their media types and attributes",
            limits::BATCH_COMMANDS, size(limits::BATCH_BYTES);
        "semaphore slots" => "{}", limits::SLOTS;
        "records per atomic command" => "{}", limits::ALL_NAMES;
        "list page" => "{} records; {} by default", frame::PAGE_MAX, frame::PAGE_DEFAULT;
        "purge" => "{} records; {} by default", limits::PURGE_MAX, limits::PURGE_DEFAULT;
        "HTTP body" => "{}", size(body::HTTP_BODY_BYTES);
        "HTTP request line and headers" => "100 headers, with {} in total; {} for the proxy",
            size(body::HTTP_HEAD_BYTES), size(tenure_proxy::HEAD_BYTES);
        "an operator's `reason`" => "{} characters", body::REASON_CHARS;
        "native request" => "{}", size(frame::REQUEST_BYTES);
        "requests in flight per native connection" => "{}", frame::IN_FLIGHT;
        "log entry" => "{} commands or names, and {}; a larger command gets its own entry",
            limits::ENTRY_COMMANDS.min(limits::ENTRY_NAMES), size(limits::ENTRY_BYTES);
    }
}

fn cluster() -> String {
    rows! {
        "quotas" => "{}", limits::QUOTAS;
        "quota rate" => "{} records per second", limits::QUOTA_PER_SECOND;
        "takeover policies" => "{}, including exceptions", limits::POLICIES;
        "credentials" => "{}, with {} in total, plus {} for admins without expiry",
            limits::CREDENTIALS, size(limits::CREDENTIALS_BYTES), limits::CREDENTIALS_OF_ADMINS;
        "credential ID" => "{} characters", limits::CREDENTIAL_ID_CHARS;
        "credential name" => "{} characters", limits::CREDENTIAL_NAME_CHARS;
        "scopes per credential" => "{}", limits::CREDENTIAL_GRANTS;
        "credential expiry" => "{}", time(limits::CREDENTIAL_MAX_MS);
        "rotation overlap" => "{}, with {} valid secrets at once",
            time(limits::OVERLAP_MAX_MS), limits::CREDENTIAL_SECRETS;
        "remembered revoked, replaced or expired secrets" => "{}", limits::TOMBSTONES;
        "settings, `apply`, environment, credential or PEM file" => "{}", size(tenure_api::input::FILE_BYTES);
        "region name" => "{} characters of a-z, 0-9 and -", placement::REGION_CHARS;
        "preferred regions" => "{}", placement::PREFERRED_MAX;
    }
}

fn clients() -> String {
    rows! {
        "wait for a record in progress" => "{}, in several requests; {} ms by default",
            time(defaults::WAIT_MAX_MS), defaults::WAIT_MS;
        "call timeout, including retries" => "{}, plus its wait", time(defaults::TIMEOUT_MS);
        "send timeout, before trying another node" => "{}, plus its wait",
            time(defaults::SEND_TIMEOUT_MS);
        "connect timeout" => "{}", time(defaults::DIAL_TIMEOUT_MS);
        "retry backoff" => "{}, doubling up to {}, with jitter",
            time(defaults::PAUSE_MIN_MS), time(defaults::PAUSE_MAX_MS);
        "heartbeat interval" => "1/{} of the lease", defaults::HEARTBEATS;
        "a lease without heartbeats counts as lost" => "1/{} of the lease before it expires",
            defaults::MARGIN_PART;
        "timeout for storing a result" => "{}", time(defaults::RECORD_WITHIN_MS);
    }
}

#[test]
fn the_page_of_limits_has_those_of_the_code() {
    for line in include_str!("../../../../state-machine/src/limits.rs").lines() {
        if let Some((name, _)) = line.strip_prefix("pub const ").and_then(|it| it.split_once(':')) {
            assert!(include_str!("limits.rs").contains(name), "{name} is not on the page");
        }
    }
    let (records, requests, cluster, clients) = (records(), requests(), cluster(), clients());
    let page = format!(
        "# Limits

A value beyond its limit is [refused](errors.md), and not rounded or truncated. The limits of a node, such as
connections, waiters and free disk space, are [settings](settings.md).

## Records

Scopes and keys are UTF-8, are not blank, and have no control characters. They are compared byte for byte.

{records}
## Requests

{requests}
## The cluster

{cluster}
## Clients

All clients share these defaults. So does `tenure run`, but it sends heartbeats more often, and stops its command earlier by `--grace`.

{clients}"
    );
    check_page("limits", &page);
}
