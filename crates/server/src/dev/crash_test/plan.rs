//! The trials that a request's shape calls for, and what they leave out.

use std::fmt;

use anyhow::ensure;
use tenure_testing::Operation;

use super::routes::Route;
use super::steps::Step;

/// What a request does without a fault.
#[derive(Debug, Clone, Default)]
pub(super) struct Shape {
    pub(super) steps: Vec<Step>,
    /// The number of further steps, at which no fault can be aimed.
    pub(super) unaimed: usize,
    /// Each write to an API, with the API's variable.
    pub(super) calls: Vec<(String, Route)>,
    pub(super) dependencies: Vec<Dependency>,
    /// Whether a clean duplicate gets another body, as when an outer layer adds a request ID.
    pub(super) bodies_vary: bool,
}

/// What goes through a `--via`.
#[derive(Debug, Clone)]
pub(super) struct Dependency {
    pub(super) variable: String,
    pub(super) commits: usize,
    /// The number of requests that contain the key.
    pub(super) requests: usize,
}

/// One way to break a request. Numbers begin with 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Trial {
    Duplicate,
    /// With the complete that is delayed, so that the duplicates meet a running action.
    ConcurrentDuplicates(Option<Step>),
    Tenure {
        step: Step,
        number: usize,
        fault: StepFault,
    },
    Api {
        variable: String,
        route: Route,
        number: usize,
        fault: ApiFault,
    },
    Commit {
        variable: String,
        number: usize,
        fault: CommitFault,
    },
    BreakRequest {
        variable: String,
        number: usize,
    },
    Outage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepFault {
    KillBefore,
    KillAfter,
    LoseLease,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ApiFault {
    Error,
    LoseResponse,
    Kill,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitFault {
    LoseResponse,
    Kill,
}

impl fmt::Display for Trial {
    /// The name for `--only`, which is the same in each run.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Duplicate => f.write_str("duplicate"),
            Self::ConcurrentDuplicates(_) => f.write_str("concurrent duplicates"),
            Self::Tenure { step, number, fault } => {
                let fault = match fault {
                    StepFault::KillBefore => "kill before",
                    StepFault::KillAfter => "kill after",
                    StepFault::LoseLease => "lose the lease before",
                };
                write!(f, "{fault} {} {number}", step.operation.name())
            }
            Self::Api { variable, route, number, fault } => {
                let fault = match fault {
                    ApiFault::Error => "500 from",
                    ApiFault::LoseResponse => "lose the response to",
                    ApiFault::Kill => "kill after",
                };
                let repeat = if *number > 1 { format!(" {number}") } else { String::new() };
                write!(f, "{fault} {variable} {route}{repeat}")
            }
            Self::Commit { variable, number, fault } => {
                let fault = match fault {
                    CommitFault::LoseResponse => "lose the response to",
                    CommitFault::Kill => "kill after",
                };
                write!(f, "{fault} {variable} commit {number}")
            }
            Self::BreakRequest { variable, number } => {
                write!(f, "break {variable} request {number}")
            }
            Self::Outage => f.write_str("duplicate during an outage"),
        }
    }
}

/// All trials. The outage comes last, because it is the slowest.
pub(super) fn trials(shape: &Shape) -> Vec<Trial> {
    let complete = shape.steps.iter().find(|step| step.operation == Operation::Complete);
    let mut trials = vec![Trial::Duplicate, Trial::ConcurrentDuplicates(complete.cloned())];
    for (step, number) in numbered(&shape.steps, |step| step.operation) {
        let faults: &[_] = match step.operation {
            Operation::Complete => {
                &[StepFault::KillBefore, StepFault::KillAfter, StepFault::LoseLease]
            }
            _ => &[StepFault::KillAfter],
        };
        trials.extend(faults.iter().map(|&fault| Trial::Tenure {
            step: step.clone(),
            number,
            fault,
        }));
    }
    for ((variable, route), number) in numbered(&shape.calls, Clone::clone) {
        for fault in [ApiFault::Error, ApiFault::LoseResponse, ApiFault::Kill] {
            let (variable, route) = (variable.clone(), route.clone());
            trials.push(Trial::Api { variable, route, number, fault });
        }
    }
    for Dependency { variable, commits, requests } in &shape.dependencies {
        for number in 1..=*commits {
            for fault in [CommitFault::LoseResponse, CommitFault::Kill] {
                trials.push(Trial::Commit { variable: variable.clone(), number, fault });
            }
        }
        let broken = |number| Trial::BreakRequest { variable: variable.clone(), number };
        trials.extend((1..=*requests).map(broken));
    }
    trials.push(Trial::Outage);
    trials
}

/// Each item with its number among those of its kind.
fn numbered<T, K: PartialEq>(
    items: &[T],
    kind: impl Fn(&T) -> K,
) -> impl Iterator<Item = (&T, usize)> {
    items.iter().enumerate().map(move |(place, item)| {
        (item, items.iter().take(place + 1).filter(|other| kind(other) == kind(item)).count())
    })
}

/// The trials that `--only` selects. A whole name selects no trial that merely contains it.
pub(super) fn select<'a>(trials: &'a [Trial], only: &[String]) -> anyhow::Result<Vec<&'a Trial>> {
    let names: Vec<String> = trials.iter().map(Trial::to_string).collect();
    let selects = |wanted: &String, name: &String| {
        if names.contains(wanted) { name == wanted } else { name.contains(wanted) }
    };
    for wanted in only {
        ensure!(
            names.iter().any(|name| selects(wanted, name)),
            "--only \"{wanted}\" selects none of the trials:\n    {}",
            names.join("\n    ")
        );
    }
    let is_selected = |name| only.is_empty() || only.iter().any(|wanted| selects(wanted, name));
    Ok(trials.iter().zip(&names).filter(|(_, name)| is_selected(name)).map(|it| it.0).collect())
}

/// What even all trials do not cover.
pub(super) fn gaps(shape: &Shape) -> Vec<String> {
    let Shape { unaimed, .. } = shape;
    let completes = shape.steps.iter().any(|step| step.operation == Operation::Complete);
    let unaimed_steps = format!("{unaimed} steps in Tenure whose records have unpredictable names");
    [
        (shape.dependencies.is_empty(), "crashes between commits, and database errors: add --via"),
        (shape.calls.is_empty(), "calls to other APIs: add --api"),
        (!completes, "crashes around a complete, because the request showed none"),
        (*unaimed > 0, &unaimed_steps),
        (shape.bodies_vary, "response bodies, which differ even for a clean duplicate"),
        (true, "effects that no --count or --api sees"),
        (true, "two faults in one request, and a paused holder that resumes: see `tenure chaos`"),
    ]
    .into_iter()
    .filter(|(applies, _)| *applies)
    .map(|(_, gap)| gap.to_owned())
    .collect()
}

#[cfg(test)]
mod tests {
    use super::super::routes::tests::post;
    use super::*;

    fn shape() -> Shape {
        let step = |operation| Step { operation, scope: None, key: None, skip: 0 };
        let call = ("PAY".to_owned(), Route::of(&post("/charges"), &[]));
        Shape {
            steps: [Operation::Acquire, Operation::Acquire, Operation::Complete].map(step).into(),
            calls: vec![call.clone(), call],
            dependencies: vec![Dependency { variable: "DB".to_owned(), commits: 1, requests: 2 }],
            ..Shape::default()
        }
    }

    fn selected(only: &[&str]) -> anyhow::Result<Vec<String>> {
        let only: Vec<_> = only.iter().map(|name| (*name).to_owned()).collect();
        Ok(select(&trials(&shape()), &only)?.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn each_step_of_a_request_is_broken_in_each_way() {
        assert_eq!(
            selected(&[]).unwrap(),
            [
                "duplicate",
                "concurrent duplicates",
                "kill after acquire 1",
                "kill after acquire 2",
                "kill before complete 1",
                "kill after complete 1",
                "lose the lease before complete 1",
                "500 from PAY POST /charges",
                "lose the response to PAY POST /charges",
                "kill after PAY POST /charges",
                "500 from PAY POST /charges 2",
                "lose the response to PAY POST /charges 2",
                "kill after PAY POST /charges 2",
                "lose the response to DB commit 1",
                "kill after DB commit 1",
                "break DB request 1",
                "break DB request 2",
                "duplicate during an outage",
            ]
        );
    }

    #[test]
    fn only_selects_one_trial_by_its_name_and_several_by_a_part() {
        for name in selected(&[]).unwrap() {
            assert_eq!(selected(&[&name]).unwrap(), [name]);
        }
        assert_eq!(selected(&["outage", "break"]).unwrap().len(), 3);
        let error = selected(&["duplicate", "typo"]).unwrap_err().to_string();
        assert!(error.contains("\"typo\"") && error.contains("kill after acquire 2"), "{error}");
    }

    #[test]
    fn the_gaps_name_the_flags_that_would_close_them() {
        let (full, bare) = (gaps(&shape()).concat(), gaps(&Shape::default()).concat());
        assert!(bare.contains("add --via") && bare.contains("add --api"), "{bare}");
        assert!(bare.contains("a complete") && !full.contains("a complete"), "{bare}");
        assert!(!full.contains("add --") && !full.contains("bodies"), "{full}");
        let vague = gaps(&Shape { unaimed: 2, bodies_vary: true, ..shape() }).concat();
        assert!(vague.contains("2 steps") && vague.contains("bodies"), "{vague}");
    }
}
