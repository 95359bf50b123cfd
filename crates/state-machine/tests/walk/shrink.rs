//! Shortens a failing walk, and prints it as a script.

use std::fmt::Write as _;

use tenure_state_machine::quota::{CountRecords, QuotaChange};
use tenure_state_machine::{Command, Entry, Name};

use super::Step;

/// Removes items as long as `fails` stays true. Tries to remove halves first, and then smaller and
/// smaller parts, down to single items.
pub(crate) fn list<T: Clone>(items: &[T], fails: impl Fn(&[T]) -> bool) -> Vec<T> {
    let mut items = items.to_vec();
    let mut part = items.len().div_ceil(2);
    while part > 0 {
        let before = items.len();
        let mut from = 0;
        while from < items.len() {
            let mut fewer = items.clone();
            fewer.drain(from..(from + part).min(items.len()));
            if fails(&fewer) {
                items = fewer;
            } else {
                from += part;
            }
        }
        if part > 1 || items.len() == before {
            part /= 2;
        }
    }
    items
}

/// Shortens a walk: first its steps, and then the commands in each entry.
pub(crate) fn steps(steps: &[Step], fails: impl Fn(&[Step]) -> bool) -> Vec<Step> {
    let mut steps = list(steps, &fails);
    for at in 0..steps.len() {
        let Step::Entry(Entry { stamp_ms, commands }) = steps[at].clone() else { continue };
        let with = |commands: &[Command]| {
            let mut steps = steps.clone();
            steps[at] = Step::Entry(Entry { stamp_ms, commands: commands.to_vec() });
            steps
        };
        let commands = list(&commands, |fewer| fails(&with(fewer)));
        steps = with(&commands);
    }
    steps
}

/// The walk as a golden script.
pub(crate) fn script(steps: &[Step]) -> String {
    let mut text = String::new();
    for step in steps {
        match step {
            Step::Restore => text.push_str("snapshot\n"),
            Step::Entry(Entry { stamp_ms, commands }) => match &commands[..] {
                [] => _ = writeln!(text, "at {stamp_ms}"),
                [one] => _ = writeln!(text, "at {stamp_ms} {}", line(one)),
                many => {
                    _ = writeln!(text, "at {stamp_ms} entry");
                    for each in many {
                        _ = writeln!(text, "{}", line(each));
                    }
                    text.push_str("apply\n");
                }
            },
        }
    }
    text + "state\n---\n"
}

fn line(command: &Command) -> String {
    let mut line = match command {
        Command::Acquire(acquire) => format!(
            "acquire {} attempt={} holder={:?} lease={} ttl={}",
            name(&acquire.name),
            acquire.attempt.as_str(),
            acquire.holder.as_str(),
            acquire.lease_ms,
            acquire.ttl_ms
        ),
        Command::Complete(complete) => {
            format!("complete {} token={}", name(&complete.name), complete.token)
        }
        Command::Release(release) => {
            format!("release {} token={}", name(&release.name), release.token)
        }
        Command::Extend(extend) => {
            let name = name(&extend.name);
            format!("extend {name} token={} lease={}", extend.token, extend.lease_ms)
        }
        Command::Purge(purge) => format!("purge limit={}", purge.limit),
        Command::Erase(erase) => {
            let name = name(&erase.name);
            format!("erase {name}{}", if erase.in_progress { " in_progress=true" } else { "" })
        }
        Command::EraseMany(erase) => {
            let names: Vec<String> = erase.names.iter().map(full).collect();
            let in_progress = if erase.in_progress { " in_progress=true" } else { "" };
            format!("erase_many {:?} through={}{in_progress}", names.join(","), erase.through)
        }
        Command::Quota(QuotaChange::Set { scope, limits }) => {
            format!("quota \"{scope}\" records={}", limits.records.unwrap_or_default())
        }
        Command::Quota(QuotaChange::Remove(scope)) => format!("remove_quota \"{scope}\""),
        Command::CountRecords(CountRecords { scope, counting, names, to }) => {
            let names: Vec<String> = names.iter().map(full).collect();
            let mut line =
                format!("count \"{scope}\" {:?} since={}", names.join(","), counting.since);
            for (word, name) in [("after", &counting.after), ("to", to)] {
                if let Some(name) = name {
                    _ = write!(line, " {word}={:?}", full(name));
                }
            }
            line
        }
        Command::Incarnation(incarnation) => format!("incarnation {incarnation}"),
        Command::SetVersion(version) => format!("set_version {version}"),
        Command::Access(change) => unreachable!("walks have no {change:?}"),
        Command::SkipTokens(last) => format!("skip_tokens {last}"),
        Command::NameKey(key) => unreachable!("walks have no {key:?}"),
        Command::All(_)
        | Command::HandOver(_)
        | Command::Policy(_)
        | Command::PrefixPolicy(_)
        | Command::Abandon(_) => unreachable!("not shrunk"),
        Command::Place(change) => unreachable!("walks have no {change:?}"),
    };
    if let Command::Acquire(acquire) = command
        && let Some(fingerprint) = &acquire.fingerprint
    {
        _ = write!(line, " fingerprint={}", fingerprint.as_str());
    }
    if let Command::Complete(complete) = command {
        if let Some(ttl_ms) = complete.ttl_ms {
            _ = write!(line, " ttl={ttl_ms}");
        }
        if let Some(payload) = &complete.payload {
            _ = write!(line, " text=\"{}\"", String::from_utf8_lossy(payload.body()));
            if let Some(kind) = payload.kind() {
                _ = write!(line, " type=\"{kind}\"");
            }
            let pairs = payload.attributes().iter().map(|(name, value)| format!("{name}={value}"));
            let pairs: Vec<_> = pairs.collect();
            if !pairs.is_empty() {
                _ = write!(line, " attributes=\"{}\"", pairs.join(","));
            }
        }
    }
    if let Some(not_after_ms) = command.not_after_ms() {
        _ = write!(line, " not_after={not_after_ms}");
    }
    line
}

fn name(name: &Name) -> String {
    format!("\"{}\"", full(name))
}

fn full(name: &Name) -> String {
    format!("{}/{}", name.scope(), name.key())
}
