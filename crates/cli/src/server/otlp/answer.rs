//! What the answer of a collector means, by the specification of OTLP over HTTP.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use hyper::Response;
use hyper::header::RETRY_AFTER;

/// The only statuses after which a batch may be sent again.
const RETRYABLE: [u16; 4] = [429, 502, 503, 504];
/// A longer `Retry-After` is cut to this, so that one wrong header does not end all tracing.
const PAUSE_MAX: Duration = Duration::from_secs(60 * 60);
/// Longest part of a collector's message that is logged.
const MESSAGE_CHARS: usize = 200;

/// What became of a batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Taken,
    /// Some spans were rejected, or none and the message is a warning. It must not be sent again.
    Partly {
        rejected: u64,
        message: String,
    },
    /// The export may be sent again. Nothing may be sent before `after` has passed.
    Later {
        why: String,
        after: Option<Duration>,
    },
    Refused {
        why: String,
    },
}

impl Answer {
    pub(super) fn of(address: &str, response: &Response<Bytes>, now: SystemTime) -> Self {
        let (status, body) = (response.status(), response.body());
        if status.is_success() {
            // `ExportTraceServiceResponse.partial_success`.
            let (_, partial) = field(body, 1).unwrap_or_default();
            let (rejected, _) = field(partial, 1).unwrap_or_default();
            let message = message(partial);
            let is_whole = rejected == 0 && message.is_empty();
            return if is_whole { Self::Taken } else { Self::Partly { rejected, message } };
        }
        let why = match message(body).as_str() {
            "" => format!("{address} answers {status}"),
            message => format!("{address} answers {status}: {message:?}"),
        };
        if !RETRYABLE.contains(&status.as_u16()) {
            return Self::Refused { why };
        }
        let after = response.headers().get(RETRY_AFTER).and_then(|after| {
            let after = after.to_str().ok()?.trim();
            let date = || httpdate::parse_http_date(after).ok()?.duration_since(now).ok();
            after.parse().ok().map(Duration::from_secs).or_else(date)
        });
        Self::Later { why, after: after.map(|after| after.min(PAUSE_MAX)) }
    }
}

/// The text of a partial success or of a `google.rpc.Status`: field 2 in both.
fn message(bytes: &[u8]) -> String {
    let (_, text) = field(bytes, 2).unwrap_or_default();
    String::from_utf8_lossy(text).chars().take(MESSAGE_CHARS).collect()
}

/// A field of a protobuf message: its number if it is a varint, else its bytes.
fn field(mut bytes: &[u8], wanted: u64) -> Option<(u64, &[u8])> {
    loop {
        let key = varint(&mut bytes)?;
        let (number, length) = match key & 7 {
            0 => (varint(&mut bytes)?, 0),
            1 => (0, 8),
            2 => (0, usize::try_from(varint(&mut bytes)?).ok()?),
            5 => (0, 4),
            _ => return None,
        };
        let value = bytes.split_off(..length)?;
        if key >> 3 == wanted {
            return Some((number, value));
        }
    }
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn of(status: u16, retry_after: &str, body: &'static [u8]) -> Answer {
        let response = Response::builder().status(status).header(RETRY_AFTER, retry_after);
        let now = UNIX_EPOCH + Duration::from_secs(60);
        Answer::of("c", &response.body(Bytes::from_static(body)).unwrap(), now)
    }

    #[test]
    fn a_success_may_be_partial() {
        for whole in [&b""[..], b"\x0a\x00", b"{}", b"\x0a\x7fcut", &[0xff; 20]] {
            assert_eq!(of(200, "", whole), Answer::Taken);
        }
        let partly = |rejected| Answer::Partly { rejected, message: "old".to_owned() };
        assert_eq!(of(200, "", b"\x0a\x08\x08\xac\x02\x12\x03old"), partly(300));
        assert_eq!(of(202, "", b"\x18\x01\x0a\x05\x12\x03old"), partly(0));
    }

    #[test]
    fn four_statuses_allow_a_retry_after_the_time_that_they_name() {
        for (status, header, seconds) in [
            (429, "7", Some(7)),
            (503, "Thu, 01 Jan 1970 00:01:30 GMT", Some(30)),
            (503, "Thu, 01 Jan 1970 00:00:30 GMT", None),
            (502, "soon", None),
            (504, "18446744073709551615", Some(3600)),
        ] {
            let Answer::Later { after, .. } = of(status, header, b"") else { panic!("{status}") };
            assert_eq!(after, seconds.map(Duration::from_secs), "{header}");
        }
        assert!(matches!(of(500, "7", b""), Answer::Refused { .. }));
        let why = "c answers 401 Unauthorized: \"no\\nkey\"".to_owned();
        assert_eq!(of(401, "", b"\x08\x10\x12\x06no\nkey"), Answer::Refused { why });
    }
}
