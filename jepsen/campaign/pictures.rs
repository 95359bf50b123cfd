//! Pictures of a run: plots of latency and rate with a band for each fault (SVG), and a timeline
//! for each violation (HTML).

use std::fmt::Write as _;

use tenure_checkers::Violation;
use tenure_checkers::history::{Event, Outcome};
use tenure_checkers::timeline::{self, Row, escape};

use crate::schedule::Entry;

const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 320.0;
/// Space for the labels of an axis.
const MARGIN: f64 = 50.0;
/// Most points in a plot. If there are more requests, only every n-th is drawn.
const POINTS: usize = 6000;
/// The range of the latency axis, as powers of ten in milliseconds.
const DECADES: std::ops::RangeInclusive<i32> = -1..=4;

fn seconds(ns: u64) -> f64 {
    ns as f64 / 1e9
}

fn colour(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Answered(_) => "#2b7a3d",
        Outcome::Refused(_) => "#c47f00",
        Outcome::Unknown(_) => "#b3261e",
    }
}

/// The start of a plot: title, time axis and bands. The returned function converts nanoseconds to
/// an x coordinate.
fn frame(title: &str, end: u64, faults: &[Entry]) -> (String, impl Fn(u64) -> f64 + use<>) {
    let whole = seconds(end).max(1.0);
    let x = move |ns: u64| MARGIN + seconds(ns) / whole * (WIDTH - 2.0 * MARGIN);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" \
         font-family=\"sans-serif\" font-size=\"11\">\n<rect width=\"100%\" height=\"100%\" \
         fill=\"white\"/>\n<text x=\"{MARGIN}\" y=\"16\">{title}</text>\n"
    );
    for (number, fault) in faults.iter().filter(|fault| fault.is_installed()).enumerate() {
        let (from, to) = (x(fault.from), x(fault.until.unwrap_or(end)));
        let _ = writeln!(
            svg,
            "<rect x=\"{from:.1}\" y=\"30\" width=\"{:.1}\" height=\"{}\" fill=\"#d0d7e5\" \
             fill-opacity=\"0.6\"><title>{}</title></rect>\n<text x=\"{from:.1}\" y=\"{}\" \
             font-size=\"8\">{}</text>",
            (to - from).max(1.0),
            HEIGHT - 30.0 - MARGIN,
            escape(&fault.what),
            40 + 9 * (number % 3),
            escape(&fault.fault),
        );
    }
    for tenth in 0..=10 {
        let at = end / 10 * tenth;
        let _ = writeln!(
            svg,
            "<text x=\"{:.1}\" y=\"{}\" text-anchor=\"middle\">{:.0} s</text>",
            x(at),
            HEIGHT - MARGIN + 16.0,
            seconds(at)
        );
    }
    (svg, x)
}

fn end_of(events: &[Event]) -> u64 {
    events.iter().map(|event| event.ended).filter(|end| *end < u64::MAX).max().unwrap_or(1)
}

/// Plots the latency of each request on a logarithmic axis.
pub(crate) fn latency(events: &[Event], faults: &[Entry]) -> String {
    let end = end_of(events);
    let title = "latency: answered green, refused amber, unknown red";
    let (mut svg, x) = frame(title, end, faults);
    let (low, high) = (f64::from(*DECADES.start()), f64::from(*DECADES.end()));
    let y = |ms: f64| {
        let part = (ms.max(0.1).log10() - low) / (high - low);
        HEIGHT - MARGIN - part.min(1.0) * (HEIGHT - MARGIN - 60.0)
    };
    for decade in DECADES {
        let ms = 10f64.powi(decade);
        let _ = writeln!(svg, "<text x=\"4\" y=\"{:.1}\">{ms} ms</text>", y(ms));
    }
    for event in events.iter().step_by(events.len().div_ceil(POINTS).max(1)) {
        let ms = event.ended.saturating_sub(event.started) as f64 / 1e6;
        let _ = writeln!(
            svg,
            "<circle cx=\"{:.1}\" cy=\"{:.1}\" r=\"1.5\" fill=\"{}\"/>",
            x(event.started),
            y(ms),
            colour(&event.outcome)
        );
    }
    svg + "</svg>\n"
}

/// Plots the requests per second by outcome, in steps of half a second.
pub(crate) fn rate(events: &[Event], faults: &[Entry]) -> String {
    const STEP: u64 = 500_000_000;
    let end = end_of(events);
    let (mut svg, x) = frame("requests per second, by outcome", end, faults);
    let steps = usize::try_from(end / STEP + 1).unwrap_or(1);
    let count = |is: fn(&Outcome) -> bool| {
        let mut counts = vec![0u32; steps];
        for event in events.iter().filter(|event| is(&event.outcome) && event.ended <= end) {
            if let Some(count) = counts.get_mut(usize::try_from(event.ended / STEP).unwrap_or(0)) {
                *count += 2;
            }
        }
        counts
    };
    let lines: [(&str, Vec<u32>); 3] = [
        ("#2b7a3d", count(|outcome| matches!(outcome, Outcome::Answered(_)))),
        ("#c47f00", count(|outcome| matches!(outcome, Outcome::Refused(_)))),
        ("#b3261e", count(|outcome| matches!(outcome, Outcome::Unknown(_)))),
    ];
    let most = lines.iter().flat_map(|(_, counts)| counts).max().copied().unwrap_or(1).max(1);
    let y = |count: u32| {
        HEIGHT - MARGIN - f64::from(count) / f64::from(most) * (HEIGHT - MARGIN - 60.0)
    };
    let _ = writeln!(svg, "<text x=\"4\" y=\"{:.1}\">{most}/s</text>", y(most));
    for (colour, counts) in &lines {
        let points: Vec<String> = (0u64..)
            .zip(counts)
            .map(|(step, count)| format!("{:.1},{:.1}", x(step * STEP), y(*count)))
            .collect();
        let points = points.join(" ");
        let _ = writeln!(svg, "<polyline fill=\"none\" stroke=\"{colour}\" points=\"{points}\"/>");
    }
    svg + "</svg>\n"
}

/// The timeline of a violation: one row for each request.
pub(crate) fn timeline(violation: &Violation, faults: &[Entry]) -> String {
    let key = violation.key.as_deref().unwrap_or("the log");
    let title = format!("{key}: {}", violation.kind.name());
    let text = format!("Found by the {}. {}", violation.checker, violation.text);
    let rows: Vec<Row> = violation.witnesses.iter().map(|event| row(event, faults)).collect();
    timeline::page(&title, &text, &rows)
}

fn row(event: &Event, faults: &[Entry]) -> Row {
    let came = match &event.outcome {
        Outcome::Answered(body) => body.to_string(),
        Outcome::Refused(why) => format!("refused: {why}"),
        Outcome::Unknown(why) => format!("unknown: {why}"),
    };
    let is_active = |fault: &&Entry| {
        let until = fault.until.unwrap_or(u64::MAX);
        fault.is_installed() && fault.from < event.ended && until > event.started
    };
    let during: Vec<&str> =
        faults.iter().filter(is_active).map(|fault| fault.fault.as_str()).collect();
    Row {
        actor: event.process.to_string(),
        from: event.started,
        until: event.ended,
        what: format!("{} {}", event.op.name(), event.op.request()),
        came,
        colour: colour(&event.outcome),
        during: during.join(", "),
    }
}
