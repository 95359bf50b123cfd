//! The Rust driver of the suite for all clients. `tests/clients/README.md` has its protocol.
//!
//! `tenure-driver async` runs each step as a task, and `tenure-driver blocking` as a thread.

mod action;
mod consume;
mod driver;
mod locks;
mod outcome;
mod receipts;
mod serve;
mod steps;
mod values;

use crate::driver::Driver;

fn main() -> anyhow::Result<()> {
    let is_blocking = match std::env::args().nth(1).as_deref() {
        Some("async") => false,
        Some("blocking") => true,
        _ => anyhow::bail!("usage: tenure-driver async|blocking"),
    };
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let _entered = runtime.enter();
    let driver = Driver::new(is_blocking);
    for line in std::io::stdin().lines() {
        driver.read(serde_json::from_str(&line?)?);
    }
    // Threads may still wait at their gates.
    std::process::exit(0)
}
