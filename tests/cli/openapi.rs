//! Checks the OpenAPI description. Its paths and methods must be those of a node. Its examples and
//! a node's real answers must match its schemas.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};
use tenure_jepsen::cluster::Cluster;
use tenure_jepsen::http;
use tenure_jepsen::secured::Secured;

/// The description, as a node serves it.
struct Description(Value);

impl Description {
    fn of(node: &str) -> Self {
        let answer = http::get(node, "/openapi.json").unwrap();
        assert_eq!(answer.header("content-type"), Some("application/json"));
        Self(answer.body())
    }

    fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        match value["$ref"].as_str() {
            Some(path) => {
                let found = self.0.pointer(path.strip_prefix('#').unwrap());
                found.unwrap_or_else(|| panic!("{path} leads nowhere"))
            }
            None => value,
        }
    }

    fn paths(&self) -> impl Iterator<Item = (&String, &serde_json::Map<String, Value>)> {
        let paths = self.0["paths"].as_object().unwrap().iter();
        paths.map(|(path, methods)| (path, methods.as_object().unwrap()))
    }

    /// The schema of an answer, by path, method and status. It is null if any body is allowed.
    fn answer(&self, path: &str, method: &str, status: u16) -> &Value {
        let responses = &self.0["paths"][path][method]["responses"];
        let response = self.resolve(&responses[status.to_string()]);
        assert!(response.is_object(), "{method} {path} answers {status}, which is not described");
        let content = response["content"].as_object().unwrap();
        &content.values().next().unwrap()["schema"]
    }

    /// Checks a node's answer to an operation, and returns it.
    fn check(&self, operation: (&str, &str), status: u16, response: Value) -> Value {
        let (method, path) = operation;
        let schema = self.answer(path, &method.to_lowercase(), status);
        assert_eq!(
            self.faults(schema, &response),
            Vec::<String>::new(),
            "{method} {path}: {response}"
        );
        response
    }

    /// Validates a value against a schema, and returns all errors. It knows only the parts of JSON
    /// Schema that the description uses.
    fn faults(&self, schema: &Value, value: &Value) -> Vec<String> {
        let schema = self.resolve(schema);
        let mut found = Vec::new();
        let mut claim = |holds: bool, what: &str| {
            if !holds {
                found.push(format!("{value} is not {what}"));
            }
        };
        if let Some(wanted) = schema.get("const") {
            claim(value == wanted, &format!("{wanted}"));
        }
        if let Some(any) = schema["enum"].as_array() {
            claim(any.contains(value), &format!("one of {any:?}"));
        }
        let types: Vec<&str> = match &schema["type"] {
            Value::String(one) => vec![one],
            Value::Array(some) => some.iter().filter_map(Value::as_str).collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => Vec::new(),
        };
        let is = |kind: &&str| match *kind {
            "null" => value.is_null(),
            "boolean" => value.is_boolean(),
            "integer" => value.is_u64() || value.is_i64(),
            "string" => value.is_string(),
            "array" => value.is_array(),
            "object" => value.is_object(),
            other => panic!("the type {other} is unknown here"),
        };
        claim(types.is_empty() || types.iter().any(is), &format!("{types:?}"));
        if let Some(least) = schema["minimum"].as_u64() {
            claim(!value.is_number() || value.as_u64() >= Some(least), &format!(">= {least}"));
        }
        if let Some(most) = schema["maximum"].as_u64() {
            claim(!value.is_number() || value.as_u64() <= Some(most), &format!("<= {most}"));
        }
        for (word, exact) in [("anyOf", false), ("oneOf", true)] {
            if let Some(some) = schema[word].as_array() {
                let fits = some.iter().filter(|one| self.faults(one, value).is_empty()).count();
                claim(if exact { fits == 1 } else { fits > 0 }, &format!("{word}, it fits {fits}"));
            }
        }
        for item in value.as_array().into_iter().flatten() {
            found.extend(self.faults(&schema["items"], item));
        }
        if let Some(object) = value.as_object() {
            found.extend(self.faults_of_object(schema, object));
        }
        found
    }

    fn faults_of_object(
        &self,
        schema: &Value,
        object: &serde_json::Map<String, Value>,
    ) -> Vec<String> {
        let required = schema["required"].as_array().into_iter().flatten();
        let missing = required.filter_map(Value::as_str).filter(|name| !object.contains_key(*name));
        let mut found: Vec<String> = missing.map(|name| format!("{name} is missing")).collect();
        for (name, value) in object {
            match (schema["properties"].get(name), schema.get("additionalProperties")) {
                (Some(property), _) => found.extend(self.faults(property, value)),
                (None, Some(Value::Bool(false))) => found.push(format!("{name} is unknown")),
                (None, Some(others)) => found.extend(self.faults(others, value)),
                (None, None) => {}
            }
        }
        found
    }
}

fn filled(path: &str) -> String {
    path.replace("{scope}", "openapi").replace("{key}", "k").replace("{id}", "9")
}

#[test]
fn the_described_paths_and_methods_are_those_of_a_node() {
    let mut cluster = Cluster::of(1);
    let node = cluster.nodes()[0].http.clone();
    let description = Description::of(&node);
    assert_eq!(description.0["openapi"], "3.1.0");
    let mut names = BTreeSet::new();
    for (path, methods) in description.paths() {
        for method in ["GET", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE"] {
            let answer = http::ask(&node, method, &filled(path), b"").unwrap();
            let code = answer.json().map(|body| body["code"].clone()).unwrap_or_default();
            assert_ne!(code, "not_found", "{method} {path}");
            let described = methods.contains_key(&method.to_lowercase());
            assert_eq!(answer.status != 405, described, "{method} {path}: {}", answer.status);
            if !described {
                let mut allowed: BTreeSet<String> =
                    methods.keys().map(|method| method.to_uppercase()).collect();
                if allowed.contains("GET") {
                    allowed.insert("HEAD".to_owned());
                }
                let allow = answer.header("allow").unwrap().split(',').map(str::to_owned);
                assert_eq!(allow.collect::<BTreeSet<_>>(), allowed, "{path}");
            }
        }
        for operation in methods.values() {
            let name = operation["operationId"].as_str().unwrap();
            assert!(names.insert(name.to_owned()), "{name} is there twice");
            assert!(operation["summary"].is_string() && operation["responses"].is_object());
        }
    }
    // All routes of the source are described.
    let source = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let source =
        std::fs::read_to_string(source.join("../crates/network/src/listeners/http/routes.rs"))
            .unwrap();
    let routes = source.matches(".route(").count();
    assert_eq!(description.paths().count(), routes, "a route is not described");
    cluster.assert_sound();
}

#[test]
fn all_references_can_be_resolved_and_all_examples_match_their_schemas() {
    let cluster = Cluster::of(1);
    let description = Description::of(&cluster.nodes()[0].http);
    let mut open = vec![&description.0];
    let (mut references, mut examples) = (BTreeSet::new(), 0);
    while let Some(value) = open.pop() {
        if let Some(path) = value["$ref"].as_str() {
            references.insert(path.to_owned());
            description.resolve(value);
        }
        let named = value["examples"].as_object();
        for (name, example) in named.into_iter().flatten() {
            examples += 1;
            let faults = description.faults(&value["schema"], &example["value"]);
            assert_eq!(faults, Vec::<String>::new(), "{name}: {example}");
        }
        match value {
            Value::Array(items) => open.extend(items),
            Value::Object(members) => open.extend(members.values()),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    assert!(examples >= 30, "{examples} examples");
    // A security scheme is named, and not referred to.
    references.insert("#/components/securitySchemes/credential".to_owned());
    for (kind, parts) in description.0["components"].as_object().unwrap() {
        for name in parts.as_object().unwrap().keys() {
            let path = format!("#/components/{kind}/{name}");
            assert!(references.contains(&path), "nothing refers to {path}");
        }
    }
}

#[test]
fn the_answers_of_a_node_match_the_description() {
    let mut cluster = Cluster::steady();
    let node = cluster.node(cluster.leader()).http.clone();
    let follower = cluster.node(cluster.follower()).http.clone();
    let description = Description::of(&node);
    let check = |method: &str, path: &str, template: &str, body: &Value| {
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let answer = http::ask(&node, method, path, text.as_bytes()).unwrap();
        description.check((method, template), answer.status, answer.body())
    };
    let post = |command: &str, body: Value| {
        let path = format!("/v1/{command}");
        check("POST", &path, &path, &body)
    };
    let record = "/v1/scopes/{scope}/keys/{key}";
    let read = |key: &str| check("GET", &format!("/v1/scopes/s/keys/{key}"), record, &Value::Null);
    let name = |key: &str| json!({ "scope": "s", "key": key });
    let held = |token: &Value| json!({ "scope": "s", "key": "k", "token": token });
    let mine = json!({ "scope": "s", "key": "k", "attempt": "a", "fingerprint": "a".repeat(16) });
    let token = post("acquire", mine.clone())["token"].clone();
    post("acquire", mine.clone());
    post("acquire", name("k"));
    post(
        "acquire",
        json!({ "scope": "s", "key": "k", "attempt": "a", "fingerprint": "b".repeat(16) }),
    );
    post("acquire", json!({ "scope": "s", "key": "k", "not_after_ms": 1 }));
    post("acquire", json!({ "scope": "s" }));
    post("acquire", json!({ "scope": "s", "key": "short", "lease_ms": 2 }));
    post("wait", json!({ "scope": "s", "key": "short", "timeout_ms": 5000 }));
    post("acquire", json!({ "scope": "s", "key": "short", "wait_ms": 5000 }));
    read("k");
    read("none");
    post("wait", json!({ "scope": "s", "key": "k", "timeout_ms": 1 }));
    post("wait", json!({ "scope": "s", "key": "none", "timeout_ms": 1 }));
    post("release", held(&json!(9999)));
    post("extend", json!({ "scope": "s", "key": "k", "token": token, "lease_ms": 60_000 }));
    post("extend", json!({ "scope": "s", "key": "none", "token": token, "lease_ms": 60_000 }));
    let payload = json!({ "type": "text/plain", "text": "done", "attributes": { "a": "b" } });
    post("complete", json!({ "scope": "s", "key": "k", "token": token, "payload": payload }));
    post("complete", held(&token));
    post(
        "complete",
        json!({ "scope": "s", "key": "k", "token": token,
        "payload": { "text": "x".repeat(1024 * 1024 + 1) } }),
    );
    post("acquire", name("k"));
    post("wait", json!({ "scope": "s", "key": "k", "timeout_ms": 1 }));
    post("release", held(&token));
    read("k");
    post(
        "batch",
        json!({ "commands": [{ "acquire": name("k") }, { "acquire": name("b") },
        { "release": held(&token) }, { "purge": {} }] }),
    );
    let names = json!([name("one"), name("two")]);
    let both = post("acquire_all", json!({ "names": names }))["token"].clone();
    post("acquire_all", json!({ "names": names }));
    post("acquire_all", json!({ "names": [name("none"), name("k")] }));
    post("extend_all", json!({ "names": names, "token": both, "lease_ms": 9 }));
    post("abandon", json!({ "scope": "s", "key": "one", "token": both }));
    post("abandon", held(&token));
    post("abandon_all", json!({ "names": names, "token": both }));
    post(
        "batch",
        json!({ "commands": [{ "abandon": { "scope": "s", "key": "one", "token": both } }] }),
    );
    post("hand_over", json!({ "scope": "s", "key": "one", "token": both, "reason": "r" }));
    post("force_release", json!({ "scope": "s", "key": "two", "token": both, "reason": "r" }));
    let forced = |key: &str, token: &Value| json!({ "scope": "s", "key": key, "token": token, "reason": "r" });
    let live = post("acquire", name("live"))["token"].clone();
    assert_eq!(post("force_complete", forced("live", &live))["code"], "in_progress");
    assert_eq!(post("force_complete", forced("live", &token))["code"], "lease_lost");
    assert_eq!(post("force_complete", forced("k", &token))["outcome"], "already_complete");
    post("complete_all", json!({ "names": names, "token": both }));
    post("policies", json!({ "scope": "m", "steal": "manual" }));
    for (prefix, steal) in [("m", "manual"), ("ma", "auto")] {
        post("policies", json!({ "scope_prefix": prefix, "steal": steal }));
    }
    post("policies", json!({ "scope": "me", "steal": "auto" }));
    let manual = post("acquire_all", json!({ "names": [{ "scope": "mu", "key": "k" }] }));
    assert_eq!(manual["manual"], true);
    check("GET", "/v1/policies", "/v1/policies", &Value::Null);
    check("GET", "/v1/cluster/time", "/v1/cluster/time", &Value::Null);
    check("GET", "/v1/cluster/history", "/v1/cluster/history", &Value::Null);
    check("GET", "/v1/scopes/s/keys/k/history", &format!("{record}/history"), &Value::Null);
    check("GET", "/v1/scopes/s/keys/short/history", &format!("{record}/history"), &Value::Null);
    check("GET", "/v1/find?key=k", "/v1/find", &Value::Null);
    check("GET", "/v1/find?key=k&principal=p", "/v1/find", &Value::Null);
    post("purge", json!({}));
    post("log-name", name("k"));
    post("log-name", json!({ "scope": "s" }));
    check("GET", "/v1/scopes/s/keys?page_size=2", "/v1/scopes/{scope}/keys", &Value::Null);
    check("GET", "/v1/scopes/s/keys?page_size=0", "/v1/scopes/{scope}/keys", &Value::Null);
    let records = "/v1/records";
    check("GET", "/v1/records?state=in_progress&page_size=2", records, &Value::Null);
    check("GET", "/v1/records?service=s&page_size=1", records, &Value::Null);
    check("GET", "/v1/records?older_than_ms=soon", records, &Value::Null);
    let slot = |attempt: &str| json!({"scope": "s", "key": "lock", "attempt": attempt, "limit": 2});
    for attempt in ["a", "b", "c"] {
        check("POST", "/v1/acquire_slot", "/v1/acquire_slot", &slot(attempt));
    }
    for _ in 0..2 {
        check("POST", "/v1/holder", "/v1/holder", &json!({"scope": "s", "key": "lock"}));
        check("POST", "/v1/withdraw", "/v1/withdraw", &slot("a"));
    }
    check("GET", "/v1/cluster", "/v1/cluster", &Value::Null);
    check("POST", "/v1/cluster/snapshot", "/v1/cluster/snapshot", &Value::Null);
    check("POST", "/v1/cluster/transfer", "/v1/cluster/transfer", &json!({ "to": 9 }));
    for regions in [json!([]), json!(["eu"])] {
        check("POST", "/v1/cluster/prefer", "/v1/cluster/prefer", &json!({ "regions": regions }));
    }
    let promote = "/v1/cluster/members/{id}/promote";
    check("POST", &filled(promote), promote, &Value::Null);
    let (address, nowhere) = ("/v1/cluster/members/{id}/address", "127.0.0.1:1");
    check("POST", &filled(address), address, &json!({ "http": nowhere, "rpc": nowhere }));
    check("DELETE", "/v1/cluster/members/9", "/v1/cluster/members/{id}", &Value::Null);
    check("POST", "/v1/cluster/members", "/v1/cluster/members", &json!({ "id": 1 }));
    // This refusal comes only from a follower.
    let mut connection = http::Connection::open(&follower).unwrap();
    let answer =
        connection.ask("GET", "/v1/scopes/s/keys/k", &[("X-No-Forward", "1")], b"").unwrap();
    let schema = description.answer(record, "get", answer.status);
    assert_eq!(answer.status, 421);
    assert_eq!(description.faults(schema, &answer.body()), Vec::<String>::new());
    cluster.assert_sound();
}

#[test]
fn the_answers_about_credentials_match_the_description() {
    let cluster = Secured::of(1);
    let credential = std::fs::read_to_string(&cluster.credential_file).unwrap();
    let curl = |method: &str, path: &str, login: &str, body: &Value| {
        let mut command = Command::new("curl");
        command.args(["-sS", "--max-time", "10", "-w", "\n%{http_code}", "-X", method, "--cacert"]);
        command.arg(&cluster.ca).args(["-H", login]);
        if !body.is_null() {
            command.args(["-d", &body.to_string()]);
        }
        let printed =
            command.arg(format!("https://{}{path}", cluster.ports.http(1))).output().unwrap();
        let text = String::from_utf8(printed.stdout).unwrap();
        let (body, status) = text.rsplit_once('\n').unwrap();
        (status.parse::<u16>().unwrap(), serde_json::from_str::<Value>(body).unwrap())
    };
    let description = Description(curl("GET", "/openapi.json", "Accept: */*", &Value::Null).1);
    let admin = format!("Authorization: Bearer {}", credential.trim());
    let check = |method: &str, path: &str, template: &str, body: &Value, expected: u16| {
        let (status, response) = curl(method, path, &admin, body);
        assert_eq!(status, expected, "{method} {path}: {response}");
        description.check((method, template), status, response)
    };
    let credentials = "/v1/credentials";
    let made = check("POST", credentials, credentials, &json!({ "role": "reader" }), 200);
    check("POST", credentials, credentials, &json!({ "role": "root" }), 400);
    check("GET", credentials, credentials, &Value::Null, 200);
    check("GET", "/v1/grants", "/v1/grants", &Value::Null, 200);
    let reader = format!("Authorization: Bearer {}", made["credential"].as_str().unwrap());
    assert_eq!(curl("GET", "/v1/grants", &reader, &Value::Null).1["cluster"], json!(["observe"]));
    assert_eq!(curl("GET", "/v1/grants", "Accept: */*", &Value::Null).0, 401);
    let one = format!("{credentials}/{}", made["id"].as_str().unwrap());
    let (rotate, revoke) = ("/v1/credentials/{id}/rotate", "/v1/credentials/{id}");
    check("POST", &format!("{one}/rotate"), rotate, &json!({ "overlap_ms": 1000 }), 200);
    check("POST", &filled(rotate), rotate, &json!({ "overlap_ms": 1000 }), 404);
    let declared = |role: &str, hex: &str| json!({ "role": role, "secret_sha256": hex.repeat(64), "overlap_ms": 0 });
    assert_eq!(check("PUT", &one, revoke, &declared("reader", "a"), 200)["outcome"], "rotated");
    assert_eq!(check("PUT", &one, revoke, &declared("reader", "A"), 200)["outcome"], "unchanged");
    assert_eq!(check("PUT", &one, revoke, &declared("reader", "g"), 400)["field"], "secret_sha256");
    assert_eq!(check("PUT", &one, revoke, &declared("admin", "a"), 400)["field"], "role");
    check("DELETE", &one, revoke, &Value::Null, 200);
    check("DELETE", &one, revoke, &Value::Null, 404);
    check("DELETE", &format!("{credentials}/admin"), revoke, &Value::Null, 409);
    let (status, response) = curl("GET", credentials, "Accept: */*", &Value::Null);
    assert_eq!(status, 401);
    description.check(("GET", credentials), status, response);
}

#[test]
fn what_needs_a_credential_is_described_so() {
    let cluster = Secured::of(1);
    let description = Description(serde_json::from_str(tenure_api::OPENAPI).unwrap());
    let scheme = &description.0["components"]["securitySchemes"]["credential"];
    assert_eq!((&scheme["type"], &scheme["scheme"]), (&json!("http"), &json!("bearer")));
    for (path, methods) in description.paths() {
        for (method, operation) in methods {
            let security = operation.get("security").unwrap_or(&description.0["security"]);
            let mut curl = Command::new("curl");
            curl.args([
                "-sS",
                "-o",
                "/dev/null",
                "-w",
                "%{http_code}",
                "-X",
                &method.to_uppercase(),
            ]);
            curl.arg("--cacert").arg(&cluster.ca);
            curl.arg(format!("https://{}{}", cluster.ports.http(1), filled(path)));
            let status = String::from_utf8(curl.output().unwrap().stdout).unwrap();
            let responses = &operation["responses"];
            assert!(responses[&status].is_object(), "{method} {path}: {status} is not described");
            let is_needed = *security == json!([{ "credential": [] }]);
            // This request asks for no upgrade. After one, the handshake has the credential.
            let is_open =
                ["200", "503"].contains(&&*status) || (path == "/v1/native" && status == "400");
            assert_eq!(is_open, !is_needed, "{method} {path}: {status}");
            // Failed logins make a caller pause.
            for status in ["401", "429"] {
                let is_described = responses[status].is_object();
                assert_eq!(is_described, *security != json!([]), "{method} {path}: {status}");
            }
        }
    }
}
