//! Settings that are well formed, but cannot plausibly match a request. A mistake that would silently
//! leave requests unprotected is an error. A setting that may be meant, or that fails loudly, gets a
//! warning.

use std::time::Duration;

use tenure_api::input::{list, trim};
use tenure_client::Invalid;

use super::{RouteSettings, duration};

/// Other routers and regular expressions use these for patterns. The proxy matches them literally.
const PATTERN: [char; 8] = ['<', '>', '[', ']', '^', '|', '\\', '}'];
/// Patterns use these too, but so do real paths, such as OData's `/$batch` and `/Orders(1)`.
const DOUBTFUL: [char; 4] = ['(', ')', '$', '+'];
/// The proxy removes these headers before it reads a request.
const REMOVED: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "upgrade",
    "tenure-record",
    "tenure-token",
    "tenure-took-over",
];
/// A smaller `max_body` was probably meant in another unit.
const SMALLEST_BODY: usize = 100;

impl RouteSettings {
    pub(super) fn refuse_mistakes(&self) -> Result<(), Invalid> {
        let signature = self.signature_header.as_deref().map(trim).unwrap_or_default();
        if self.key_json.is_some() && signature.eq_ignore_ascii_case("x-shopify-hmac-sha256") {
            let reason = "would drop an object's later events, because Shopify's body has no event \
                          ID: set webhook to shopify";
            return Err(Invalid::argument("key_json", reason));
        }
        let mut found = vec![("path", path(self.path(), is_pattern))];
        let silent = self.headers().filter(|(_, _, is_silent)| *is_silent);
        found.extend(silent.map(|(setting, name, _)| (setting, header(name))));
        let locations = self.unstored_locations.iter();
        found.extend(locations.map(|prefix| ("unstored_locations", location(trim(prefix)))));
        let first = found.into_iter().find_map(|(setting, reason)| Some((setting, reason?)));
        first.map_or(Ok(()), |(setting, reason)| Err(Invalid::argument(setting, reason)))
    }

    /// Each header that the route reads, and whether a request without it is accepted.
    fn headers(&self) -> impl Iterator<Item = (&'static str, &str, bool)> {
        let single = [
            ("principal_header", &self.principal_header, self.allow_anonymous),
            ("auth_header", &self.auth_header, self.allow_anonymous),
            ("key_header", &self.key_header, self.optional),
            ("signature_header", &self.signature_header, false),
        ];
        let single = single
            .into_iter()
            .filter_map(|(setting, name, is_silent)| Some((setting, name.as_deref()?, is_silent)));
        let separate_by = self.separate_by.iter().flat_map(|names| list(names));
        single.chain(separate_by.map(|name| ("separate_by", name, true)))
    }

    /// Each suspicious setting of this route, with the reason. `all` are the routes of its proxy.
    pub(in crate::proxy) fn warnings(&self, all: &[Self]) -> Vec<(&'static str, String)> {
        let mut found = vec![
            ("path", path(self.path(), |segment| segment.contains(DOUBTFUL))),
            ("pass_through", self.pointless_exception(all)),
            ("key_json", self.key_json.as_deref().and_then(|text| respelled(trim(text)))),
            ("auth_json", self.auth_json.as_deref().and_then(|text| respelled(trim(text)))),
        ];
        found.extend(self.headers().map(|(setting, name, _)| (setting, header(name))));
        let tiny = self.max_body.filter(|bytes| (1..SMALLEST_BODY).contains(bytes));
        found.push((
            "max_body",
            tiny.map(|bytes| format!("is {bytes} bytes: write 1048576 for 1 MiB")),
        ));
        if matches!(duration("", &self.tolerance), Ok(Some(time)) if time < Duration::from_secs(1))
        {
            found.push((
                "tolerance",
                Some("is below 1s, so deliveries arrive too late: write 5m".into()),
            ));
        }
        found.into_iter().filter_map(|(setting, reason)| Some((setting, reason?))).collect()
    }

    fn path(&self) -> &str {
        self.path.as_deref().map_or("/", trim)
    }

    fn pointless_exception(&self, all: &[Self]) -> Option<String> {
        let overlaps = |other: &Self| {
            let mut pairs = segments(self.path()).zip(segments(other.path()));
            pairs.all(|(own, other)| {
                own.eq_ignore_ascii_case(other) || own.starts_with('{') || other.starts_with('{')
            })
        };
        (self.pass_through && !all.iter().any(|other| !other.pass_through && overlaps(other)))
            .then(|| format!("has no effect, because no other route matches {:?}", self.path()))
    }
}

/// The warning for a JSON pointer that is written as a JSONPath.
fn respelled(pointer: &str) -> Option<String> {
    let names = pointer.split(['/', '.', '[', ']']).filter(|name| !["", "$"].contains(name));
    let meant: String = names.flat_map(|name| ["/", name]).collect();
    (meant != pointer).then(|| format!("{pointer:?} is read as a JSON pointer: write {meant:?}"))
}

fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

fn is_pattern(segment: &str) -> bool {
    let is_escape =
        |rest: &str| rest.get(..2).is_some_and(|hex| u8::from_str_radix(hex, 16).is_ok());
    (segment.contains(PATTERN) && !segment.starts_with('{'))
        || segment.contains(".+")
        || segment.ends_with('$')
        || !segment.split('%').skip(1).all(is_escape)
}

fn path(path: &str, is_pattern: fn(&str) -> bool) -> Option<String> {
    if path.contains(",/") {
        return Some(format!("{path:?} is one path, not a list: write a [[route]] for each path"));
    }
    let placeholder = |segment: &str| {
        if !is_pattern(segment) {
            return format!("/{segment}");
        }
        let mut words = segment.rsplit(|c: char| !c.is_alphabetic() && c != '_');
        format!("/{{{}}}", words.find(|word| word.len() > 1).unwrap_or("id"))
    };
    let meant = || segments(path.trim_end_matches('$')).map(placeholder).collect::<String>();
    segments(path).any(is_pattern).then(|| {
        format!(
            "{path:?} is matched literally, not as a pattern: write {:?}, or percent-encode a literal character",
            meant()
        )
    })
}

fn header(name: &str) -> Option<String> {
    let name = trim(name).to_ascii_lowercase();
    if REMOVED.contains(&name.as_str()) {
        return Some(format!("{name:?} is removed from every request: use another header"));
    }
    let meant = name.trim_start_matches('$').strip_prefix("http_")?.replace('_', "-");
    Some(format!("{name:?} names a server variable, not a header: write {meant:?}"))
}

fn location(prefix: &str) -> Option<String> {
    (prefix.contains('{') || is_pattern(prefix))
        .then(|| format!("{prefix:?} is matched literally: write only the fixed start of the path"))
}
