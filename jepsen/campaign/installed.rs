//! What is known of a fault after it was installed, and what is needed to end it.

use crate::groups::Group;
use crate::host::Direction;
use crate::switch::Disturbance;

/// The result of installing a fault.
#[derive(Debug)]
pub(crate) enum Installation {
    /// The fault is active. The text describes it.
    Installed(String, Heal),
    /// This machine does not support the fault, for this reason.
    Skipped(String),
    /// The cluster was not in a state for this fault, for this reason.
    Incomplete(String),
}

/// How to end a fault.
#[derive(Debug)]
pub(crate) enum Heal {
    Nothing,
    Links(Disturbance, Vec<Direction>),
    Launch(Vec<u64>),
    Resume(Vec<u64>),
    Limits(Vec<(u64, Group)>),
    Clocks(Vec<u64>),
    Power(Vec<u64>),
    DiskSpace(u64),
    Disks(ActiveDiskFault),
    All(Vec<Heal>),
}

/// An active disk fault: the nodes that have met it, by the behaviour that is expected of them.
/// Where a number follows the id, it is the length of the node's log file before the fault.
#[derive(Debug)]
pub(crate) enum ActiveDiskFault {
    /// The nodes' disks have reported an error. They must end by themselves.
    Broken(Vec<(u64, usize)>),
    /// The nodes died in the middle of a write.
    Torn(Vec<u64>),
    /// The nodes must continue.
    Slow(Vec<u64>),
    /// The nodes' disks have lied. When the fault ends, they lose power.
    Lying(Vec<u64>),
    /// The node was started with a damaged file.
    Damaged(u64, usize),
}
