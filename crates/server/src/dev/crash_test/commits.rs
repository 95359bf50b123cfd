//! Finds commits in any protocol by their effect: the counts change while the responses are held.
//!
//! Counting a connection's messages would not do, because pools and pollers add their own.

use super::relay::Chunk;
use super::request::Request;

#[derive(Debug)]
pub(super) struct Commits<'a> {
    request: &'a Request<'a>,
    counts: Vec<u64>,
    /// How many commits there have been.
    pub(super) seen: usize,
}

impl<'a> Commits<'a> {
    /// The request must not have been delivered yet.
    pub(super) fn new(request: &'a Request<'a>) -> Self {
        Self { request, counts: vec![0; request.rig.args.count.len()], seen: 0 }
    }

    /// Looks for a commit behind these chunks. Its own response may be among them or still on its
    /// way, but it has not passed.
    pub(super) async fn look_behind(&mut self, held: &[Chunk]) -> anyhow::Result<()> {
        if held.iter().all(|chunk| chunk.is_request) {
            return Ok(());
        }
        let Request { rig, values, .. } = self.request;
        let mut counts = rig.counts(values).await?;
        if counts != self.counts {
            if counts.len() > 1 {
                // The commit may have come after one count and before another.
                counts = rig.counts(values).await?;
            }
            self.counts = counts;
            self.seen += 1;
        }
        Ok(())
    }
}
