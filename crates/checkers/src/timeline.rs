//! A timeline as a page: one row for each event, with a bar from its start to its end.

use std::fmt::Write as _;

/// One event.
#[derive(Debug, Clone)]
pub struct Row {
    /// The process or client.
    pub actor: String,
    /// The row's start, in nanoseconds since the start of the run.
    pub from: u64,
    /// The row's end, in nanoseconds since the start of the run.
    pub until: u64,
    /// The row's description.
    pub what: String,
    /// What came of it.
    pub came: String,
    /// The colour of its bar, in CSS.
    pub colour: &'static str,
    /// The faults that were active meanwhile.
    pub during: String,
}

/// The page. Its last row is the one that shows what is wrong.
#[must_use]
pub fn page(title: &str, text: &str, rows: &[Row]) -> String {
    let from = rows.iter().map(|row| row.from).min().unwrap_or(0);
    let ends = rows.iter().map(|row| row.until).filter(|end| *end < u64::MAX);
    let to = ends.max().unwrap_or(1).max(from + 1);
    let mut html = format!(
        "<!doctype html><meta charset=\"utf-8\"><title>{title}</title>\n<style>\
         body{{font:13px sans-serif}}td{{padding:1px 6px;white-space:nowrap}}\
         .l{{position:relative;width:600px;background:#f4f4f4}}\
         .l div{{position:absolute;top:2px;height:12px;min-width:2px}}\
         tr:last-child{{outline:2px solid #b3261e}}</style>\n\
         <h1>{title}</h1><p>{text}</p>\n<table>\n",
        title = escape(title),
        text = escape(text),
    );
    let place = |ns: u64| ns.saturating_sub(from) as f64 / (to - from) as f64 * 100.0;
    for row in rows {
        let (start, end) = (place(row.from), place(row.until.min(to)));
        let _ = writeln!(
            html,
            "<tr><td>{}<td>{:.3} s<td>{}<td class=l><div style=\"left:{start:.2}%;\
             width:{:.2}%;background:{}\"></div><td>{}<td>{}",
            escape(&row.actor),
            row.from as f64 / 1e9,
            escape(&row.what),
            end - start,
            row.colour,
            escape(&row.came),
            escape(&row.during),
        );
    }
    html + "</table>\n"
}

/// Text for HTML and SVG.
#[must_use]
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
