//! The table of rules, as cells. A test run must reach all of them.

use std::collections::BTreeMap;

use tenure_state_machine::{Answer, LeaseLost};

/// The command, the state of the record before it, and the answer.
pub(crate) type Cell = (&'static str, &'static str, &'static str);

/// How often each cell was reached.
pub(crate) type Cells = BTreeMap<Cell, u64>;

/// All cells that the rules allow. A run must reach each of them, and no others.
pub(crate) fn expected() -> Vec<Cell> {
    let mut cells = Vec::new();
    for (column, acquire, complete, release, extend) in COMMANDS {
        for (row, answers) in
            [("acquire", acquire), ("complete", complete), ("release", release), ("extend", extend)]
        {
            cells.extend(answers.iter().chain(&["too_late"]).map(|answer| (row, *column, *answer)));
        }
        if *column == "absent" {
            cells.push(("acquire", *column, "quota_exceeded"));
        }
    }
    for (column, get, purge, erase) in LOOKS {
        cells.push(("get", column, get));
        cells.extend(erase.iter().chain(&["too_late"]).map(|answer| ("erase", *column, *answer)));
        // Only a record that is there can have come later.
        let later: Answers = if erase.contains(&"nothing") { &[] } else { &["later"] };
        let many = erase.iter().chain(later).chain(&["too_late"]);
        cells.extend(many.map(|answer| ("erase_many", *column, *answer)));
        cells.extend(purge.iter().map(|answer| ("purge", *column, *answer)));
    }
    cells.sort_unstable();
    cells
}

type Answers = &'static [&'static str];

/// The state of the record, and the possible answers to acquire, complete, release and extend.
/// `too_late` is always possible, too.
const COMMANDS: &[(&str, Answers, Answers, Answers, Answers)] = &[
    ("absent", &["acquired"], &["lost: absent"], &["lost: absent"], &["lost: absent"]),
    ("mine, live", &["resumed", "mismatch"], &["completed"], &["released"], &["extended"]),
    ("mine, lease passed", &["resumed", "mismatch"], &["completed"], &["released"], &["extended"]),
    (
        "other's, live",
        &["in_progress", "fingerprint_differs"],
        &["lost: stolen"],
        &["lost: stolen"],
        &["lost: stolen"],
    ),
    (
        "other's, lease passed",
        &["took_over"],
        &["lost: stolen"],
        &["lost: stolen"],
        &["lost: stolen"],
    ),
    (
        "mine, complete",
        &["replay", "mismatch"],
        &["already_complete"],
        &["lost: completed"],
        &["lost: completed"],
    ),
    (
        "other's, complete",
        &["replay", "mismatch"],
        &["lost: completed"],
        &["lost: completed"],
        &["lost: completed"],
    ),
    // The record is still stored, but counts as absent.
    ("mine, purgeable", &["acquired"], &["lost: absent"], &["lost: absent"], &["lost: absent"]),
    ("other's, purgeable", &["acquired"], &["lost: absent"], &["lost: absent"], &["lost: absent"]),
    ("complete, purgeable", &["acquired"], &["lost: absent"], &["lost: absent"], &["lost: absent"]),
];

/// The state of the record, the answer to get, the effect of a purge, and the answers to erase.
const LOOKS: &[(&str, &str, Answers, Answers)] = &[
    ("absent", "absent", &[], &["nothing"]),
    ("live", "in_progress", &["keeps", "too_late"], &["kept", "erased"]),
    ("lease passed", "in_progress", &["keeps", "too_late"], &["kept", "erased"]),
    ("complete", "complete", &["keeps", "too_late"], &["erased"]),
    ("in progress, purgeable", "absent", &["deletes", "leaves", "too_late"], &["nothing"]),
    ("complete, purgeable", "absent", &["deletes", "leaves", "too_late"], &["nothing"]),
];

/// The name of an answer in the table.
pub(crate) fn label(answer: &Answer) -> &'static str {
    match answer {
        Answer::Acquired { resumed: true, .. } => "resumed",
        Answer::Acquired { took_over: Some(_), .. } => "took_over",
        Answer::Acquired { .. } => "acquired",
        Answer::Replay(_) => "replay",
        Answer::InProgress { fingerprint_differs: true, .. } => "fingerprint_differs",
        Answer::InProgress { .. } => "in_progress",
        Answer::FingerprintMismatch { .. } => "mismatch",
        Answer::Completed(_) => "completed",
        Answer::AlreadyComplete(_) => "already_complete",
        Answer::Released => "released",
        Answer::Extended { .. } => "extended",
        Answer::LeaseLost(LeaseLost::Absent) => "lost: absent",
        Answer::LeaseLost(LeaseLost::Stolen { .. }) => "lost: stolen",
        Answer::LeaseLost(LeaseLost::Completed { .. }) => "lost: completed",
        Answer::Purged { .. } => "purged",
        Answer::TooLate => "too_late",
        Answer::Erased { deleted: 1.., .. } => "erased",
        Answer::Erased { kept: 1.., .. } => "kept",
        Answer::Erased { .. } => "nothing",
        Answer::Noted => "noted",
        Answer::AcquiredAll { .. }
        | Answer::Blocked { .. }
        | Answer::AcquiredAllManual { .. }
        | Answer::Abandoned
        | Answer::HandedOver
        | Answer::Policy { .. } => "in no cell",
        Answer::Access(_) => "access",
        Answer::QuotaExceeded(_) => "quota_exceeded",
        Answer::Quota(_) => "quota",
    }
}
