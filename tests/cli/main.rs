//! Tests of the binary as users run it: real processes, reached through the command line and HTTP.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    reason = "tests say by a panic that they failed, and by a line what they did"
)]

mod answers;
mod apply;
mod bad_input;
mod bench;
mod chaos;
mod command_line;
mod dev;
mod dev_test;
mod disk;
mod doctor;
mod failover;
mod forming;
mod init;
mod input;
mod interrupts;
mod leadership;
mod limits;
mod listing;
mod lost_log;
mod metrics;
mod mistakes;
mod openapi;
mod refusals;
mod regions;
mod restore;
mod run;
mod secured;
mod service;
mod status;
mod time;
mod upkeep;
mod version;
