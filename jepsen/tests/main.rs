//! Short runs of real processes under faults, and tests of the fault injection itself.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    reason = "tests say by a panic that they failed, and by a line what they did"
)]

mod disk;
mod faults;
mod kill;
mod locks;
mod preload;
#[path = "../../tests/skips/report.rs"]
mod skips;
