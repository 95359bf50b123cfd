//! The usual remedy for a finding, and its page in the manual.

use tenure_testing::Operation;

use super::effects::Source;
use super::plan::{ApiFault, CommitFault, StepFault, Trial};
use super::verdict::Finding;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Remedy {
    pub(super) text: &'static str,
    pub(super) page: &'static str,
}

const STABLE_KEY: Remedy = Remedy {
    text: "use the same key for every attempt, and keep all effects inside the action",
    page: "docs/use/keys.md#choose-a-key",
};
const FAIL_CLOSED: Remedy = Remedy {
    text: "do not run the action while Tenure is unavailable, unless a receipt protects it",
    page: "docs/use/request-receipts.md#keep-serving-without-the-cluster",
};
const PROVIDER_KEY: Remedy = Remedy {
    text: "send the API an Idempotency-Key that is the same for every attempt",
    page: "docs/use/payments.md",
};
const RECEIPT: Remedy = Remedy {
    text: "commit a receipt in the same transaction as the write",
    page: "docs/use/receipts.md",
};
const ERROR_AFTER_EFFECT: Remedy = Remedy {
    text: "after an error the whole action runs again: protect its earlier writes with a receipt",
    page: "docs/use/receipts.md#write-exactly-once",
};
const UNKNOWN_COMMIT: Remedy = Remedy {
    text: "a commit without a response may have succeeded: repeat a transaction only with a receipt",
    page: "docs/use/receipts.md#what-happens-if",
};
const COMMIT_FIRST: Remedy = Remedy {
    text: "commit before the result is stored, or let a receipt join your transaction",
    page: "docs/use/receipts.md#join-a-transaction-that-is-already-open",
};
const ONE_TRANSACTION: Remedy = Remedy {
    text: "write everything in one transaction, or give each step its own `once` and receipt",
    page: "docs/use/payments.md#several-steps",
};
const RAISE: Remedy = Remedy {
    text: "let the action fail when a write fails, so that a retry runs it again",
    page: "docs/use/lease-endings.md",
};
const ACKNOWLEDGE_LAST: Remedy = Remedy {
    text: "acknowledge a message, or respond to a request, only after its action has finished",
    page: "docs/use/queues.md",
};
const REQUEST_RECEIPT: Remedy = Remedy {
    text: "store the response in the same transaction as the writes, so that a retry gets it",
    page: "docs/use/request-receipts.md",
};

pub(super) fn of(trial: &Trial, finding: &Finding) -> Remedy {
    match finding {
        Finding::Repeated { source, .. } => of_repeat(trial, source),
        Finding::Missing { .. } => of_loss(trial),
        Finding::Denied { .. } | Finding::Differing(..) => REQUEST_RECEIPT,
    }
}

fn of_repeat(trial: &Trial, source: &Source) -> Remedy {
    match (trial, source) {
        (Trial::Duplicate | Trial::ConcurrentDuplicates(_), _) => STABLE_KEY,
        (Trial::Outage, _) => FAIL_CLOSED,
        (_, Source::Api(..)) => PROVIDER_KEY,
        (Trial::Commit { fault: CommitFault::LoseResponse, .. }, _) => UNKNOWN_COMMIT,
        (Trial::Api { fault: ApiFault::Error | ApiFault::LoseResponse, .. }, _)
        | (Trial::BreakRequest { .. }, _) => ERROR_AFTER_EFFECT,
        _ => RECEIPT,
    }
}

fn of_loss(trial: &Trial) -> Remedy {
    match trial {
        Trial::Tenure { step, .. } if step.operation == Operation::Acquire => ACKNOWLEDGE_LAST,
        Trial::Tenure { fault: StepFault::KillAfter, .. } => COMMIT_FIRST,
        Trial::Tenure { .. } | Trial::Commit { .. } | Trial::Api { fault: ApiFault::Kill, .. } => {
            ONE_TRANSACTION
        }
        _ => RAISE,
    }
}
