//! Tests of the client. The test itself plays the nodes, over real sockets.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test that fails should say where"
)]

mod blocked;
mod calls;
mod consume;
mod cut_link;
mod early;
mod endings;
mod guards;
mod home;
mod lease;
mod listings;
mod locks;
mod many;
#[path = "../../../transport/tests/played/mod.rs"]
mod node;
mod once;
mod silent;
mod timing;
mod with_source;
mod withdrawals;

use tenure_seed as _;
