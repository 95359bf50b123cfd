//! What happened in a trial, in a few lines.

use tenure_testing::{Exchange, Operation};

use super::api::{Call, Handled};
use super::learn::Baseline;
use super::plan::ApiFault;
use super::request::Request;

/// Of a longer story, the middle is left out.
const LINES_MAX: usize = 20;

pub(super) fn tell(request: &Request<'_>, baseline: &Baseline) -> Vec<String> {
    let Request { rig, values, .. } = request;
    let mut events = request.notes.borrow().clone();
    for one in rig.cluster.exchanges() {
        if one.operation != Operation::Extend && baseline.is_own(&one, values) {
            events.push((one.until, values.blank(&of_exchange(&one))));
        }
    }
    for (name, api) in &rig.apis {
        let calls = api.calls(values).into_iter();
        events.extend(calls.map(|call| (call.at, values.blank(&of_call(name, &call)))));
    }
    events.sort_by_key(|(at, _)| *at);
    shortened(events.into_iter().map(|(_, line)| line).collect())
}

fn of_exchange(one: &Exchange) -> String {
    let outcome = match (&one.heard, one.fault) {
        (_, Some("lose-request")) => "does not arrive".to_owned(),
        (_, Some("lose-answer")) => "arrives, and its response is lost".to_owned(),
        (_, Some("steal")) => "another holder has taken the lease".to_owned(),
        (Some(heard), _) if heard.took_over => "takes the lease over".to_owned(),
        (Some(heard), _) => heard.word.replace('_', " "),
        (None, _) => "no response".to_owned(),
    };
    // The middleware's scopes end with a long hash of the principal.
    let scope = match one.scope.rsplit_once('.') {
        Some((service, hash)) if hash.len() > 24 => format!("{service}.{hash:.8}…"),
        _ => one.scope.clone(),
    };
    let key = one.key.replace(char::is_control, ", slot ");
    format!("Tenure: {} {scope}/{key}: {outcome}", one.operation.name())
}

fn of_call(name: &str, call: &Call) -> String {
    let outcome = match call.handled {
        None => "gets 500".to_owned(),
        Some(Handled::Written) => "takes effect".to_owned(),
        Some(Handled::Replayed) => "is replayed for its Idempotency-Key".to_owned(),
        Some(Handled::KeyReused) => "gets 400: its Idempotency-Key had other parameters".to_owned(),
        Some(Handled::Failed(status)) => format!("gets {status} from the mock"),
    };
    let is_lost = call.fault == Some(ApiFault::LoseResponse);
    let lost = if is_lost { ", and its response is lost" } else { "" };
    format!("{name}: {} {} {outcome}{lost}", call.write.method, call.write.path)
}

fn shortened(lines: Vec<String>) -> Vec<String> {
    let once = |same: &[String]| match same {
        [line, _, ..] => format!("{line} ({} times)", same.len()),
        _ => same.concat(),
    };
    let mut lines: Vec<String> = lines.chunk_by(|one, next| one == next).map(once).collect();
    if lines.len() > LINES_MAX {
        let middle = LINES_MAX / 2..lines.len() + 1 - LINES_MAX / 2;
        let gap = format!("({} more steps)", middle.len());
        lines.splice(middle, [gap]);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_story_counts_its_repetitions_and_keeps_its_beginning_and_its_end() {
        let lines = ["a", "b", "b", "a"].map(str::to_owned).into();
        assert_eq!(shortened(lines), ["a", "b (2 times)", "a"]);
        let long = shortened((1..=50).map(|step| step.to_string()).collect());
        assert_eq!(long.len(), LINES_MAX);
        assert_eq!(
            [&long[9], &long[10], &long[11], &long[19]],
            ["10", "(31 more steps)", "42", "50"]
        );
    }
}
