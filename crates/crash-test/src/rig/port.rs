//! A port for the service that stays free while the service is down.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;

use anyhow::Context as _;
use rand::seq::SliceRandom as _;

/// Below Linux's ephemeral ports, so that no outgoing connection takes one.
const PORTS: Range<u16> = 20_000..31_000;
/// The test harnesses lock blocks of this size in the same way.
const BLOCK_SIZE: usize = 50;

/// The service must bind its port itself. So this locks a block by listening on its first port, and
/// the service gets the second.
#[derive(Debug)]
pub(crate) struct ReservedPort {
    pub(crate) number: u16,
    _lock: TcpListener,
}

impl ReservedPort {
    pub(crate) fn new() -> anyhow::Result<Self> {
        let listen = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let mut blocks = Vec::from_iter(PORTS.step_by(BLOCK_SIZE));
        blocks.shuffle(&mut rand::rng());
        let reserve = |first: u16| {
            let (_lock, number) = (listen(first)?, first + 1);
            listen(number).map(|_| Self { number, _lock })
        };
        blocks.into_iter().find_map(reserve).context("cannot find a free port")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn crash_tests_that_run_together_get_different_blocks() {
        let ports = Vec::from_iter((0..40).map(|_| ReservedPort::new().unwrap()));
        let blocks = ports.iter().map(|port| usize::from(port.number) / BLOCK_SIZE);
        assert_eq!(BTreeSet::from_iter(blocks).len(), ports.len());
    }
}
