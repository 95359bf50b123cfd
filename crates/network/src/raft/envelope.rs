//! The messages between nodes that are sent in envelopes, beside those of [`super::messages`].
//!
//! An envelope begins with a byte with which no other frame between nodes begins. THE WIRE FORMAT.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use rand::distr::{Alphanumeric, SampleString as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenure_state_machine::access::Principal;
use tenure_transport::wire;

use crate::health::{Details, Report, Verdict};
use crate::raft::messages::Reserved;
use crate::time::calendar::Lags;

const MARKER: u8 = 0xff;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Reserved0(Reserved),
    /// Begins or resumes the transfer of a snapshot. Its chunks need not wait for their answers.
    Snapshot {
        transfer: u64,
    },
    /// Answered by a head and the parts of a body. Then the connection ends.
    Relay(Relayed),
    Reserved3(Reserved),
    Calendar,
    Reserved5(Reserved),
    /// Asks for the member's health. A leader sends its verdict.
    Health(Option<Verdict>),
    /// Has [`padding`], and so has its response.
    Probe(String),
}

/// Names and values of HTTP header fields.
pub(crate) type Fields = Vec<(String, String)>;

/// A client's HTTP request for the receiver.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Relayed {
    pub(crate) client: Option<Principal>,
    pub(crate) from: Option<IpAddr>,
    pub(crate) method: String,
    /// The path and the query.
    pub(crate) target: String,
    pub(crate) fields: Fields,
    pub(crate) body: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    /// No answer yet: a frame is still arriving, and has grown.
    Receiving,
    Reserved1(Reserved),
    /// The last file of this transfer that the receiver has, and its length so far.
    Snapshot(Option<(String, u64)>),
    /// The head of the response to a relayed request.
    Head {
        status: u16,
        fields: Fields,
    },
    /// A part of its body. None at its end.
    Body(Option<Vec<u8>>),
    Reserved5(Reserved),
    /// The member's term and lags. None if it does not know the leader's time.
    Calendar(Option<(u64, Lags)>),
    Reserved7(Reserved),
    Health {
        report: Report,
        details: Details,
        /// Whether the member's reads were slow when it last resigned.
        had_slow_reads: bool,
        /// Whether large packets pass, for each member of which the probes have shown that.
        passes: BTreeMap<u64, bool>,
    },
    Probe(String),
}

/// Fills two segments of a connection. It is random, because a tunnel may compress packets.
pub(super) fn padding(segment_bytes: usize) -> String {
    Alphanumeric.sample_string(&mut rand::rng(), 2 * segment_bytes)
}

pub(crate) fn push(bytes: &mut Vec<u8>, message: &impl Serialize) -> io::Result<()> {
    wire::push(bytes, &(MARKER, message)).map_err(io::Error::other)
}

/// None if the frame is no envelope.
pub(crate) fn open<T: DeserializeOwned>(frame: &[u8]) -> Option<io::Result<T>> {
    frame.strip_prefix(&[MARKER]).map(|message| wire::decode(message).map_err(io::Error::other))
}

pub(super) fn is_progress(frame: &[u8]) -> bool {
    matches!(open(frame), Some(Ok(Response::Receiving)))
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;
    use std::io::Write as _;

    use super::*;

    fn line(message: impl Serialize + Debug) -> String {
        let mut bytes = Vec::new();
        push(&mut bytes, &message).unwrap();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{message:?}\n    {hex}\n")
    }

    /// If a line changes, the protocol has changed.
    #[test]
    fn envelopes_keep_the_bytes_of_this_protocol_version() {
        let mut verdict = Verdict::default();
        verdict.members.entry(2).or_default().observed.report = Some(Report::default());
        let lines = [
            line(Request::Snapshot { transfer: 7 }),
            line(Response::Receiving),
            line(Response::Snapshot(Some(("000010.sst".to_owned(), 4)))),
            line(Request::Relay(Relayed {
                client: None,
                from: Some([10, 0, 0, 1].into()),
                method: "POST".to_owned(),
                target: "/a".to_owned(),
                fields: vec![("b".to_owned(), "c".to_owned())],
                body: "{}".into(),
            })),
            line(Response::Head { status: 200, fields: Vec::new() }),
            line(Response::Body(Some("{}".into()))),
            line(Request::Calendar),
            line(Response::Calendar(Some((3, Lags::default())))),
            line(Request::Health(None)),
            line(Response::Health {
                report: Report::default(),
                details: Details::default(),
                had_slow_reads: true,
                passes: [(2, true), (3, false)].into(),
            }),
            line(Request::Probe("ab".to_owned())),
            line(Response::Probe("cd".to_owned())),
            line(Request::Health(Some(verdict))),
            line(Response::Health {
                report: Report { free_bytes: 9, voters: Some(3), ..Report::default() },
                details: Details { reaches: [2].into(), record_bytes: Some(7) },
                had_slow_reads: false,
                passes: BTreeMap::new(),
            }),
        ];
        let mut mint = goldenfile::Mint::new("tests/golden");
        write!(mint.new_goldenfile("envelopes.txt").unwrap(), "{}", lines.concat()).unwrap();
    }
}
