//! Prints one line per trial as it ends, and then the verdict.

use std::fmt::{self, Write as _};

use serde_json::{Value, json};
use tokio::time::Instant;

use super::learn::Baseline;
use super::plan::Trial;
use super::remedy;
use super::trial::Played;
use super::verdict::{Finding, Outcome, Verdict};
use crate::common::output::{self, Format, harmless, say};
use crate::common::shell::quoted;

#[derive(Debug)]
pub(super) struct Report {
    format: Format,
    started: Instant,
    /// The number of trials without `--only`.
    planned: usize,
    gaps: Vec<String>,
    rows: Vec<Row>,
}

#[derive(Debug)]
struct Row {
    name: String,
    verdict: Verdict,
    json: Value,
}

impl Report {
    pub(super) fn new(format: Format) -> Self {
        Self { format, started: Instant::now(), planned: 0, gaps: Vec::new(), rows: Vec::new() }
    }

    pub(super) fn begin(
        &mut self,
        baseline: &Baseline,
        planned: usize,
        gaps: Vec<String>,
    ) -> anyhow::Result<()> {
        (self.planned, self.gaps) = (planned, gaps);
        self.print_timed(format_args!("without a fault: {}", baseline.expected))
    }

    /// Adds a trial, or replaces its earlier outcome.
    pub(super) fn add(&mut self, trial: &Trial, played: &Played) -> anyhow::Result<()> {
        let row = Row {
            name: trial.to_string(),
            verdict: played.outcome.verdict(),
            json: as_json(trial, played),
        };
        match self.rows.iter_mut().find(|earlier| earlier.name == row.name) {
            Some(earlier) => *earlier = row,
            None => self.rows.push(row),
        }
        self.print_timed(as_text(trial, played))
    }

    /// Prints the verdict. `error` is why the run broke off.
    pub(super) fn conclude(mut self, error: Option<anyhow::Error>) -> anyhow::Result<Verdict> {
        let verdict = Verdict::of_run(self.rows.iter().map(|row| row.verdict), error.is_some());
        let error = error.map(|error| format!("{error:#}"));
        if let Some(why) = &error {
            self.print(format_args!("not tested: {why}"))?;
        }
        let (ran, seconds) = (self.rows.len(), self.started.elapsed().as_secs());
        if ran < self.planned {
            let (left_out, planned) = (self.planned - ran, self.planned);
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
            let not_tested: Vec<_> = doubts.chain(error.as_deref()).collect();
            let summary = json!({
                "verdict": name, "seconds": seconds, "trials": trials,
                "not_tested": not_tested, "not_covered": self.gaps,
            });
            output::object(self.format, &summary.to_string())?;
        }
        Ok(verdict)
    }

    fn print_timed(&self, text: impl fmt::Display) -> anyhow::Result<()> {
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
}

fn as_text(trial: &Trial, played: &Played) -> String {
    let mut text = match &played.outcome {
        Outcome::Survived => return format!("{trial}: ok"),
        Outcome::Refused(status) => return format!("{trial}: ok, {status} without an effect"),
        Outcome::AwaitsOperator => return format!("{trial}: ok, awaits an operator"),
        Outcome::NotTested(why) => format!("{trial}: not tested: {why}"),
        Outcome::Invalid(_) => format!("{trial}: INVALID"),
    };
    let findings = findings(played);
    for finding in findings {
        let _ = write!(text, "\n  {finding}");
    }
    let _ = write!(text, "\n  with the key {}:", played.values.key);
    for line in &played.story {
        let _ = write!(text, "\n    {line}");
    }
    if let Some(remedy) = findings.first().map(|finding| remedy::of(trial, finding)) {
        let _ = write!(text, "\n  usual remedy: {}\n  see: {}", remedy.text, remedy.page);
    }
    text + "\n  repeat with: --only " + &quoted(&trial.to_string())
}

fn as_json(trial: &Trial, played: &Played) -> Value {
    let finding = |finding: &Finding| {
        let remedy = remedy::of(trial, finding);
        json!({"kind": finding.kind(), "what": finding.to_string(), "remedy": remedy.text, "page": remedy.page})
    };
    let Played { outcome, values, story } = played;
    let not_tested = if let Outcome::NotTested(why) = outcome { Some(why) } else { None };
    json!({
        "name": trial.to_string(), "verdict": outcome.verdict().name(), "key": values.key.to_string(),
        "awaits_operator": *outcome == Outcome::AwaitsOperator, "not_tested": not_tested,
        "findings": findings(played).iter().map(finding).collect::<Vec<_>>(), "story": story,
    })
}

fn findings(played: &Played) -> &[Finding] {
    if let Outcome::Invalid(findings) = &played.outcome { findings } else { &[] }
}
