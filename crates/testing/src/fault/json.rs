//! Faults as JSON: the bodies of `/v1/test/faults`.

use std::time::Duration;

use serde_json::value::RawValue;
use serde_json::{Value, json};
use tenure_api::{Code, Fields, Refusal};

use super::{Armed, Effect, Fault, Operation, Pattern};

/// Longest delay, in milliseconds: a year of the cluster's time.
const DELAY_MAX_MS: u64 = 365 * 24 * 60 * 60 * 1000;
/// The forms of `do`.
const EFFECTS: &str = "must be \"lose_request\", \"lose_answer\", \"steal\", {\"answer\": CODE}, \
                       {\"delay_ms\": MS} or {\"repeat_after_ms\": MS}";

/// `{on: {op?, scope?, key?, holder?}, skip?, times?, do}`
///
/// # Errors
/// [`Refusal::InvalidArgument`].
pub(crate) fn read(body: &[u8]) -> Result<Fault, Refusal> {
    let mut fields = Fields::read(body)?;
    let on = match fields.object("on")? {
        Some(on) => read_pattern(on)?,
        None => return Err(fields.refuse("on", "must be given: which requests meet the fault")),
    };
    let skip = fields.number("skip")?.unwrap_or(0);
    let times = fields.number("times")?.unwrap_or(1);
    if times == 0 {
        return Err(fields.refuse("times", "must be at least 1"));
    }
    let Some(raw) = fields.take("do")? else { return Err(fields.refuse("do", EFFECTS)) };
    fields.finish()?;
    let effect = read_effect(&fields, raw)?;
    let fault = Fault { effect, on, skip, times };
    fault.check().map_err(|why| fields.refuse("do.answer", why))?;
    Ok(fault)
}

fn read_pattern(mut fields: Fields<'_>) -> Result<Pattern, Refusal> {
    let operation = match fields.text("op")? {
        None => None,
        Some(name) => Some(Operation::named(&name).ok_or_else(|| {
            let names = Operation::ALL.map(Operation::name).join(", ");
            fields.refuse("op", format!("must be one of {names}"))
        })?),
    };
    let mut text = |name| fields.text(name).map(|text| text.map(|text| text.into_owned()));
    let (scope, key, holder) = (text("scope")?, text("key")?, text("holder")?);
    fields.finish()?;
    Ok(Pattern { operation, scope, key, holder })
}

fn read_effect(fields: &Fields<'_>, raw: &RawValue) -> Result<Effect, Refusal> {
    match serde_json::from_str::<&str>(raw.get()) {
        Ok("lose_request") => return Ok(Effect::LoseRequest),
        Ok("lose_answer") => return Ok(Effect::LoseAnswer),
        Ok("steal") => return Ok(Effect::Steal),
        Ok(_) => return Err(fields.refuse("do", EFFECTS)),
        Err(_) => {}
    }
    let mut effect = Fields::at("do".to_owned(), raw).map_err(|_| fields.refuse("do", EFFECTS))?;
    let answer = effect.text("answer")?;
    let commit = effect.flag("commit")?;
    let late = delay(&mut effect, "delay_ms")?;
    let repeat = delay(&mut effect, "repeat_after_ms")?;
    effect.finish()?;
    match (answer, late, repeat) {
        (Some(name), None, None) => {
            let code = Code::named(&name);
            let code = code.ok_or_else(|| effect.refuse("answer", "is not a problem code"))?;
            let Fault { effect: answer, .. } = Fault::answer(code);
            match (answer, commit) {
                (Effect::Answer { commits: false, .. }, Some(true)) => {
                    Err(effect.refuse("commit", "contradicts this error, whose outcome is refused"))
                }
                (Effect::Answer { .. }, Some(false)) => Ok(Effect::Answer { code, commits: false }),
                (answer, _) => Ok(answer),
            }
        }
        (None, Some(by), None) if commit.is_none() => Ok(Effect::Delay(by)),
        (None, None, Some(after)) if commit.is_none() => Ok(Effect::RepeatAfter(after)),
        _ => Err(fields.refuse("do", EFFECTS)),
    }
}

fn delay(fields: &mut Fields<'_>, name: &str) -> Result<Option<Duration>, Refusal> {
    match fields.number(name)? {
        Some(ms) if ms > DELAY_MAX_MS => {
            Err(fields.refuse(name, format!("must be at most {DELAY_MAX_MS}")))
        }
        ms => Ok(ms.map(Duration::from_millis)),
    }
}

/// A fault as it was armed, with its id and how often it has fired.
pub(crate) fn write(armed: &Armed) -> Value {
    let Fault { effect, on, skip, times } = &armed.fault;
    let ms = |time: &Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let effect = match effect {
        Effect::LoseRequest => json!("lose_request"),
        Effect::LoseAnswer => json!("lose_answer"),
        Effect::Steal => json!("steal"),
        Effect::Delay(by) => json!({"delay_ms": ms(by)}),
        Effect::RepeatAfter(after) => json!({"repeat_after_ms": ms(after)}),
        Effect::Answer { code, commits } => {
            json!({"answer": code.row().code, "commit": commits})
        }
    };
    let Pattern { operation, scope, key, holder } = on;
    let operation = operation.map(Operation::name);
    json!({
        "id": armed.id,
        "on": {"op": operation, "scope": scope, "key": key, "holder": holder},
        "skip": skip,
        "times": times,
        "do": effect,
        "fired": armed.fired(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(body: &str) -> String {
        match read(body.as_bytes()) {
            Err(Refusal::InvalidArgument { field, .. }) => field.unwrap_or_default(),
            other => panic!("{body}: {other:?}"),
        }
    }

    #[test]
    fn every_fault_is_read_as_it_is_written() {
        let effects = [
            r#""lose_request""#,
            r#""lose_answer""#,
            r#""steal""#,
            r#"{"answer":"no_leader","commit":false}"#,
            r#"{"answer":"outcome_unknown","commit":true}"#,
            r#"{"answer":"outcome_unknown","commit":false}"#,
            r#"{"answer":"lease_lost","commit":false}"#,
            r#"{"delay_ms":500}"#,
            r#"{"repeat_after_ms":500}"#,
        ];
        for effect in effects {
            let body = format!(
                r#"{{"on":{{"op":"complete","scope":"mail","key":"k","holder":"h"}},
                    "skip":2,"times":3,"do":{effect}}}"#
            );
            let fault = read(body.as_bytes()).unwrap();
            let written = write(&Armed { id: 1, fault, matched: 0 });
            assert_eq!(written["do"].to_string(), effect);
            assert_eq!(
                written["on"],
                json!({"op":"complete","scope":"mail","key":"k","holder":"h"})
            );
            assert_eq!((&written["skip"], &written["times"]), (&json!(2), &json!(3)));
        }
    }

    #[test]
    fn a_wrong_fault_is_refused_with_its_field() {
        assert_eq!(field(r#"{"do":"steal"}"#), "on");
        assert_eq!(field(r#"{"on":{"op":"run"},"do":"steal"}"#), "on.op");
        assert_eq!(field(r#"{"on":{"name":"k"},"do":"steal"}"#), "on.name");
        assert_eq!(field(r#"{"on":{}}"#), "do");
        assert_eq!(field(r#"{"on":{},"do":"explode"}"#), "do");
        assert_eq!(field(r#"{"on":{},"do":7}"#), "do");
        assert_eq!(field(r#"{"on":{},"do":{"delay_ms":1,"repeat_after_ms":1}}"#), "do");
        assert_eq!(field(r#"{"on":{},"do":{"delay_ms":-1}}"#), "do.delay_ms");
        assert_eq!(field(r#"{"on":{},"do":{"answer":"tired"}}"#), "do.answer");
        assert_eq!(field(r#"{"on":{},"do":{"answer":"forbidden"}}"#), "do.answer");
        assert_eq!(field(r#"{"on":{},"do":{"answer":"lease_lost"}}"#), "do.answer");
        assert_eq!(field(r#"{"on":{},"do":{"answer":"no_leader","commit":true}}"#), "do.commit");
        assert_eq!(field(r#"{"on":{},"times":0,"do":"steal"}"#), "times");
    }
}
