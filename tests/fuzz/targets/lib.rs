//! The fuzz targets: every decoder of bytes from outside, and the rules of a record.
//!
//! Each target takes any bytes, and returns whether they were *accepted*: whether it could decode
//! anything. It panics if it finds a bug: a panic in a decoder, a value that changes when it is
//! encoded and decoded, an accepted value out of bounds, or a wrong answer.
//!
//! `tests/fuzz/run` searches for bytes that cause a panic. `corpus.rs`, a normal test, runs the
//! inputs that were found before, and the seeds from `seeds.rs`. All seeds must be accepted, so a
//! new format needs new seeds.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a target says by a panic what must not be"
)]

mod bodies;
mod commands;
mod databases;
mod disk;
mod frames;
mod logins;

/// A fuzz target. Returns whether it accepted the bytes.
pub type Target = fn(&[u8]) -> bool;

/// All targets, with their names.
pub const TARGETS: [(&str, Target); 12] = [
    ("client_frame", frames::client),
    ("peer_frame", frames::peer),
    ("frame_stream", frames::stream),
    ("log_entry", disk::log_entry),
    ("record", disk::record),
    ("logical_snapshot", disk::logical_snapshot),
    ("received_snapshot", disk::received_snapshot),
    ("body", bodies::body),
    ("commands", commands::walk),
    ("credential", logins::credential),
    ("certificate", logins::certificate),
    ("statements", databases::statements),
];

/// Runs a target with these bytes.
///
/// # Panics
/// When there is no such target, and when the target finds a bug.
#[must_use]
pub fn run(target: &str, bytes: &[u8]) -> bool {
    let found = TARGETS.into_iter().find(|(name, _)| *name == target);
    let (_, target) = found.unwrap_or_else(|| panic!("no target {target}"));
    target(bytes)
}

pub use disk::Chunks;
