//! Large bodies from a caller that has few permissions.

use std::fs;

use serde_json::Value;

use super::{Machines, access};

/// Just below the limit of a body.
const BYTES: usize = 8_000_000;

/// Bodies that take the most memory if they are decoded before their limits are checked.
fn bodies() -> Vec<String> {
    let many = |item: &str| vec![item; BYTES / (item.len() + 1)].join(",");
    let mut bodies =
        vec![format!(r#"{{"role":"team:{}"}}"#, many("a")), format!("[{}]", many("{}"))];
    for (field, item) in [("names", "{}"), ("commands", "{}"), ("regions", r#""a""#), ("x", "0")] {
        bodies.push(format!(r#"{{"{field}":[{}]}}"#, many(item)));
    }
    let fields = Vec::from_iter((0..BYTES / 12).map(|it| format!(r#""{it:x}":"""#))).join(",");
    bodies.push(format!(
        r#"{{"scope":"mail","key":"k","token":1,"payload":{{"attributes":{{{fields}}}}}}}"#
    ));
    bodies.push(format!("{{{fields}}}"));
    bodies
}

#[test]
fn no_route_takes_much_memory_for_a_workers_body_and_those_of_operators_do_not_read_it() {
    let machines = Machines::new();
    machines.start();
    machines.run(&format!("{}tenure credential create --role worker:mail --out worker", access()));
    let peak_mib = || {
        let status = fs::read_to_string(format!("/proc/{}/status", machines.pid(1))).unwrap();
        let peak = status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap();
        peak.parse::<u64>().unwrap() / 1024
    };
    let description: Value = serde_json::from_str(tenure_api::OPENAPI).unwrap();
    let before = peak_mib();
    for (number, body) in bodies().into_iter().enumerate() {
        fs::write(machines.path("own/body"), body).unwrap();
        for (path, methods) in description["paths"].as_object().unwrap() {
            let has_body = |method: &&str| methods[*method]["requestBody"].is_object();
            let Some(method) = ["post", "put"].into_iter().find(has_body) else { continue };
            let arguments = format!(
                r#"-X {} -H "Authorization: Bearer $(cat worker)" --data-binary @body"#,
                method.to_uppercase()
            );
            let (status, problem) =
                machines.curl(1, &path.replace("{id}", "9"), &arguments).unwrap();
            let is_operators = ["credentials", "cluster", "quotas", "policies", "purge", "backup"]
                .contains(&path.split('/').nth(2).unwrap());
            assert!((400..500).contains(&status) || path == "/v1/batch", "{path}: {problem}");
            assert!(!is_operators || status == 403, "{path}: {problem}");
            assert!(peak_mib() < before + 100, "{path}, body {number}: {before} to {}", peak_mib());
        }
    }
}
