//! The holder's name, which tells an operator to which request a record belongs.

use http::Method;
use http::request::Parts;
use tenure_client::TraceParent;
use tenure_state_machine::limits::HOLDER_CHARS;

/// Callers choose the method, so any other text stays out of the name.
const METHODS: [Method; 9] = [
    Method::CONNECT,
    Method::DELETE,
    Method::GET,
    Method::HEAD,
    Method::OPTIONS,
    Method::PATCH,
    Method::POST,
    Method::PUT,
    Method::TRACE,
];

/// `PROCESS | METHOD TEMPLATE ID`. It never has the path, which can contain a secret.
pub(crate) fn name(process: &str, template: Option<&str>, request: &Parts) -> String {
    let method = if METHODS.contains(&request.method) { request.method.as_str() } else { "OTHER" };
    let start = format!("{process} | {method}");
    let id = request_id(request).map(|id| format!(" {id}")).unwrap_or_default();
    let Some(room) = HOLDER_CHARS.checked_sub(start.chars().count() + id.len()) else {
        return process.to_owned();
    };
    let template: String = " ".chars().chain(template.unwrap_or("").chars()).take(room).collect();
    start + template.trim_end() + &id
}

pub(crate) fn trace_parent(request: &Parts) -> Option<TraceParent> {
    TraceParent::read(request.headers.get(TraceParent::HEADER)?.as_bytes())
}

fn request_id(request: &Parts) -> Option<String> {
    let given = request.headers.get("x-request-id").and_then(|id| id.to_str().ok());
    let trace_id = || Some(format!("{:032x}", trace_parent(request)?.trace_id));
    given.filter(|id| is_opaque(id)).map(str::to_owned).or_else(trace_id)
}

/// Whether this is a UUID or 8 to 64 hex digits. Other text could be personal data.
fn is_opaque(id: &str) -> bool {
    let lengths: Vec<_> = id.split('-').map(str::len).collect();
    matches!(lengths[..], [8..=64] | [8, 4, 4, 4, 12])
        && id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

/// The template of the route that axum's router has matched.
#[cfg(feature = "axum")]
pub(crate) fn matched_route(request: &Parts) -> Option<String> {
    request.extensions.get().map(|path: &axum::extract::MatchedPath| path.as_str().to_owned())
}

#[cfg(not(feature = "axum"))]
pub(crate) fn matched_route(_: &Parts) -> Option<String> {
    None
}

#[cfg(test)]
mod tests {
    use http::Request;
    use serde_json::Value;

    #[test]
    fn the_names_are_those_of_all_languages() {
        let table: Value = serde_json::from_str(include_str!("../tests/holders.json")).unwrap();
        for case in table["cases"].as_array().unwrap() {
            let text = |field: &str| case[field].as_str().unwrap();
            let mut request = Request::builder().method(text("method")).uri("/orders/secret");
            for (name, value) in case["headers"].as_object().unwrap() {
                request = request.header(name, value.as_str().unwrap());
            }
            let (request, ()) = request.body(()).unwrap().into_parts();
            let name = super::name(text("holder"), Some(text("template")), &request);
            assert_eq!(name, text("name"), "{}", text("about"));
        }
    }
}
