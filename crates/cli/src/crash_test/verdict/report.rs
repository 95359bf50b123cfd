//! Prints one line per trial as it ends, and then the verdict.

use std::fmt::{self, Write as _};

use serde_json::{Value, json};
use tokio::time::Instant;

use super::effects::Source;
use super::remedy::{self, Circumstances, NO_OVERLAP};
use super::{Finding, Outcome, Verdict};
use crate::common::output::{self, Format, harmless, say};
use crate::common::shell::quoted;
use crate::crash_test::args::Args;
use crate::crash_test::learn::Baseline;
use crate::crash_test::trial::Played;
use crate::crash_test::trial::plan::Trial;

#[derive(Debug)]
pub(crate) struct Report {
    format: Format,
    started: Instant,
    has_own_lock: bool,
    has_recovery: bool,
    /// What to say if a duplicate has waited in the service.
    no_overlap: String,
    /// The names of the trials without `--only`, and without those that are not covered.
    planned: Vec<String>,
    gaps: Vec<String>,
    rows: Vec<Row>,
}

#[derive(Debug)]
struct Row {
    name: String,
    verdict: Verdict,
    was_not_overlapped: bool,
    json: Value,
}

impl Report {
    pub(crate) fn new(format: Format, args: &Args) -> Self {
        let (has_own_lock, has_recovery) = (args.own_lock.is_some(), args.recovery.is_some());
        let (planned, gaps, rows) = Default::default();
        Self {
            format,
            started: Instant::now(),
            has_own_lock,
            has_recovery,
            no_overlap: remedy::of_no_overlap(args),
            planned,
            gaps,
            rows,
        }
    }

    pub(crate) fn begin(&mut self, baseline: &Baseline, planned: &[Trial]) -> anyhow::Result<()> {
        self.planned = planned.iter().map(Trial::to_string).collect();
        self.progress(format_args!("without a fault: {}", baseline.expected))?;
        let steps = &baseline.shape.steps.kept;
        steps
            .iter()
            .try_for_each(|step| self.print(format_args!("{:9}step: {} {step}", "", step.variable)))
    }

    /// Adds a trial, or replaces its earlier outcome.
    pub(crate) fn add(&mut self, trial: &Trial, played: &Played<'_>) -> anyhow::Result<()> {
        if played.outcome != Outcome::Locked {
            let (name, verdict) = (trial.to_string(), played.outcome.verdict());
            self.rows.retain(|earlier| earlier.name != name);
            self.rows.push(Row {
                name,
                verdict,
                was_not_overlapped: played.outcome == Outcome::NotOverlapped,
                json: self.as_json(trial, played),
            });
            self.rows.sort_by_key(|row| self.planned.iter().position(|name| *name == row.name));
        }
        self.progress(self.as_text(trial, played))
    }

    /// Lists a trial's step as not covered.
    pub(crate) fn leave_out(&mut self, trial: &Trial, gap: String) -> anyhow::Result<()> {
        self.planned.retain(|name| *name != trial.to_string());
        if !self.gaps.contains(&gap) {
            self.gaps.push(gap);
        }
        self.progress(format_args!("{trial}: not covered"))
    }

    pub(crate) fn add_gaps(&mut self, gaps: Vec<String>) {
        self.gaps.extend(gaps);
    }

    pub(crate) fn gaps(&self) -> &[String] {
        &self.gaps
    }

    pub(crate) fn has_trials(&self) -> bool {
        !self.rows.is_empty()
    }

    /// Prints the verdict. `error` is why the run broke off.
    pub(crate) fn conclude(mut self, error: Option<anyhow::Error>) -> anyhow::Result<Verdict> {
        let verdict = Verdict::of_run(self.rows.iter().map(|row| row.verdict), error.is_some());
        let error = error.map(|error| format!("{error:#}"));
        if verdict == Verdict::NotTested && self.rows.iter().any(|row| row.was_not_overlapped) {
            self.print(format_args!("not tested: {}", self.no_overlap))?;
        }
        if let Some(why) = &error {
            self.print(format_args!("not tested: {why}"))?;
        }
        let (ran, seconds) = (self.rows.len(), self.started.elapsed().as_secs());
        if ran < self.planned.len() {
            let (left_out, planned) = (self.planned.len() - ran, self.planned.len());
            self.gaps.insert(0, format!("{left_out} of the {planned} trials, which did not run"));
        }
        if verdict == Verdict::Valid {
            self.gaps.iter().try_for_each(|gap| self.print(format_args!("not covered: {gap}")))?;
        }
        let passed = self.rows.iter().filter(|row| row.verdict == Verdict::Valid).count();
        let name = verdict.name();
        self.print(format_args!(
            "verdict: {name} ({passed} of {ran} trials passed, in {seconds} s)"
        ))?;
        if self.format == Format::Json {
            let trials: Vec<_> = self.rows.iter().map(|row| &row.json).collect();
            let doubts = trials.iter().filter_map(|trial| trial.get("not_tested")?.as_str());
            let mut not_tested: Vec<_> = doubts.chain(error.as_deref()).collect();
            not_tested.dedup_by(|one, other| one == other && *one == self.no_overlap);
            let summary = json!({
                "verdict": name, "seconds": seconds, "trials": trials,
                "not_tested": not_tested, "not_covered": self.gaps,
            });
            output::object(self.format, &summary.to_string())?;
        }
        Ok(verdict)
    }

    pub(crate) fn progress(&self, text: impl fmt::Display) -> anyhow::Result<()> {
        self.print(format_args!("{:5.1} s  {text}", self.started.elapsed().as_secs_f64()))
    }

    /// With JSON, standard output has only the summary.
    fn print(&self, text: impl fmt::Display) -> anyhow::Result<()> {
        if self.format == Format::Json {
            say(text);
            return Ok(());
        }
        text.to_string().split('\n').try_for_each(|line| output::line(harmless(line)))
    }

    /// The text of a finding's remedy, and its page.
    fn remedy(
        &self,
        trial: &Trial,
        played: &Played<'_>,
        finding: &Finding,
    ) -> (String, &'static str) {
        let remedy = remedy::of(
            trial,
            finding,
            Circumstances { has_own_lock: self.has_own_lock, reach: played.reach },
        );
        let patience = match (finding, self.has_recovery) {
            (Finding::Missing { .. }, false) => {
                ". If a background job makes up for it later, add --recovery 30s, or as long as the job needs"
            }
            (Finding::Missing { .. }, true) => {
                ". If a background job makes up for it later, raise --recovery"
            }
            _ => "",
        };
        (format!("{}{patience}", remedy.text), remedy.page)
    }

    fn as_text(&self, trial: &Trial, played: &Played<'_>) -> String {
        let mut text = match &played.outcome {
            Outcome::Survived if played.request.has_revived_service.get() => {
                return format!(
                    "{trial}: ok, after a restart, because a process of the service exited"
                );
            }
            Outcome::NotOverlapped => return format!("{trial}: not tested: {NO_OVERLAP}"),
            Outcome::Survived => return format!("{trial}: ok"),
            Outcome::Refused(status) => return format!("{trial}: ok, {status} without an effect"),
            Outcome::AwaitsOperator => return format!("{trial}: ok, awaits an operator"),
            Outcome::Locked => {
                return format!(
                    "{trial}: no final response yet, so it is checked again at the end"
                );
            }
            Outcome::NotTested(why) => format!("{trial}: not tested: {why}"),
            Outcome::Invalid(_) => format!("{trial}: INVALID"),
        };
        let findings = findings(played);
        for finding in findings {
            let _ = write!(text, "\n  {finding}");
        }
        if let Some(Source::Count(number)) = findings.iter().find_map(Finding::source) {
            let _ = write!(
                text,
                "\n  (count {number} is what --count number {number} prints for the key)"
            );
        }
        let _ = write!(text, "\n  with the key {}:", played.request.values.key);
        for line in &played.story {
            let _ = write!(text, "\n    {line}");
        }
        if let Some((remedy, page)) =
            findings.first().map(|finding| self.remedy(trial, played, finding))
        {
            let _ = write!(text, "\n  usual remedy: {remedy}\n  see: {page}");
        }
        text + "\n  repeat with: --only " + &quoted(&trial.to_string())
    }

    fn as_json(&self, trial: &Trial, played: &Played<'_>) -> Value {
        let finding = |finding: &Finding| {
            let (remedy, page) = self.remedy(trial, played, finding);
            json!({"kind": finding.kind(), "what": finding.to_string(), "remedy": remedy, "page": page})
        };
        let Played { outcome, request, story, .. } = played;
        let not_tested = match outcome {
            Outcome::NotTested(why) => Some(why),
            Outcome::NotOverlapped => Some(&self.no_overlap),
            _ => None,
        };
        json!({
            "name": trial.to_string(), "verdict": outcome.verdict().name(), "key": request.values.key.to_string(),
            "awaits_operator": *outcome == Outcome::AwaitsOperator, "not_tested": not_tested,
            "findings": findings(played).iter().map(finding).collect::<Vec<_>>(), "story": story,
        })
    }
}

fn findings<'a>(played: &'a Played<'_>) -> &'a [Finding] {
    if let Outcome::Invalid(findings) = &played.outcome { findings } else { &[] }
}
