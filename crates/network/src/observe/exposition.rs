//! The two text formats of metrics, and which one a scraper gets.

use std::fmt;

use prometheus_client::encoding::{prometheus_text, text};
use prometheus_client::registry::Registry;

/// A format of `/metrics`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// Prometheus's text format, which every scraper reads. It has no exemplars.
    Text,
    OpenMetrics,
}

impl Format {
    /// OpenMetrics, if these `Accept` headers name it and do not prefer the text format.
    pub(crate) fn accepted<'a>(headers: impl Iterator<Item = &'a str>) -> Self {
        let ranges: Vec<String> =
            headers.flat_map(|header| header.split(',')).map(str::to_ascii_lowercase).collect();
        let weight = |name: &str| ranges.iter().filter_map(|it| weight(it, name)).reduce(f32::max);
        let plain = ["text/plain", "text/*", "*/*"].into_iter().find_map(weight).unwrap_or(0.0);
        match weight("application/openmetrics-text") {
            Some(open) if open > 0.0 && open >= plain => Self::OpenMetrics,
            Some(_) | None => Self::Text,
        }
    }

    pub(crate) fn media_type(self) -> &'static str {
        match self {
            Self::Text => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }

    /// Writes two registries as one page.
    pub(super) fn write(self, page: &mut String, first: &Registry, last: &Registry) -> fmt::Result {
        match self {
            Self::Text => {
                prometheus_text::encode(page, first)?;
                prometheus_text::encode(page, last)
            }
            Self::OpenMetrics => {
                text::encode_registry(page, first)?;
                text::encode(page, last)
            }
        }
    }
}

/// The `q` of a media range, if it has this name. Versions from 2.0 on are other formats.
fn weight(range: &str, name: &str) -> Option<f32> {
    let mut parts = range.split(';').map(str::trim);
    parts.next().filter(|first| *first == name)?;
    let mut weight = 1.0;
    for (key, value) in parts.filter_map(|parameter| parameter.split_once('=')) {
        match (key.trim(), value.trim().trim_matches('"')) {
            ("q", value) => weight = value.parse().ok()?,
            ("version", value) if !value.starts_with(['0', '1']) => return None,
            _ => {}
        }
    }
    Some(weight)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openmetrics_is_only_for_those_who_ask_for_it() {
        let of = |accept: &str| {
            Format::accepted(accept.replace("OM", "application/openmetrics-text").lines())
        };
        for accept in [
            "OM",
            "Application/OpenMetrics-Text; Version=\"1.0.0\"",
            "OM;version=1.0.0,OM;version=0.0.1;q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
            "text/plain;q=0.5\nOM; q=0.6",
            "OM;q=0.5, text/plain;q=0.1, */*",
        ] {
            assert_eq!(of(accept), Format::OpenMetrics, "{accept}");
        }
        for accept in [
            "",
            "*/*",
            "text/plain; version=0.0.4",
            "text/html,application/xml;q=0.9,*/*;q=0.8",
            "application/json",
            "OM;q=0",
            "OM;q=0.3,text/plain;q=0.9",
            "OM;q=0.3,text/*",
            "OM;version=2.0.0,text/plain;q=0.5",
            "OM;q=much",
        ] {
            assert_eq!(of(accept), Format::Text, "{accept}");
        }
    }
}
