//! Settings that are valid, but cannot plausibly match a request. They are not errors, because a
//! proxy that has started with them must keep starting.

use std::time::Duration;

use tenure_api::input::{list, trim};

use super::{RouteSettings, duration};

/// Other routers and regular expressions use these for patterns. The proxy matches them literally.
const PATTERN: [char; 12] = ['<', '>', '[', ']', '(', ')', '^', '$', '|', '+', '\\', '}'];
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
    /// Each suspicious setting of this route, with the reason. `all` are the routes of its proxy.
    pub(in crate::proxy) fn warnings(&self, all: &[Self]) -> Vec<(&'static str, String)> {
        let mut found = vec![
            ("path", path(self.path())),
            ("pass_through", self.pointless_exception(all)),
            ("key_json", self.key_json.as_deref().and_then(|text| self.pointer(trim(text)))),
            ("auth_json", self.auth_json.as_deref().and_then(|text| respelled(trim(text)))),
        ];
        let headers = [
            ("principal_header", &self.principal_header),
            ("auth_header", &self.auth_header),
            ("key_header", &self.key_header),
            ("signature_header", &self.signature_header),
        ];
        found.extend(headers.map(|(setting, name)| (setting, name.as_deref().and_then(header))));
        let separate_by = self.separate_by.iter().flat_map(|names| list(names));
        found.extend(separate_by.map(|name| ("separate_by", header(name))));
        let locations = self.unstored_locations.iter();
        found.extend(locations.map(|prefix| ("unstored_locations", location(trim(prefix)))));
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

    fn pointer(&self, pointer: &str) -> Option<String> {
        let header = self.signature_header.as_deref().map(trim).unwrap_or_default();
        if header.eq_ignore_ascii_case("x-shopify-hmac-sha256") {
            let reason = "Shopify's body has no event ID, so later events of an object are dropped; use --webhook shopify";
            return Some(reason.to_owned());
        }
        respelled(pointer)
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
        || !segment.split('%').skip(1).all(is_escape)
}

fn path(path: &str) -> Option<String> {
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
            "{path:?} is matched literally, so the route may match nothing: write {:?}",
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
    if prefix.contains('{') || is_pattern(prefix) {
        return Some(format!(
            "{prefix:?} is matched literally: write only the fixed start of the path"
        ));
    }
    let is_rooted = ["/", "http://", "https://"].iter().any(|start| prefix.starts_with(start));
    let path = prefix
        .split_once('/')
        .filter(|(host, _)| host.contains('.'))
        .map_or(prefix, |(_, path)| path);
    (!is_rooted).then(|| format!("{prefix:?} matches only a relative Location: write \"/{path}\""))
}
