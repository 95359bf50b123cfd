//! Links the RocksDB library that `build.rs` compiles. The bindings are the crate `rocksdb`.
//!
//! **This crate is internal to Tenure.** Its interface promises nothing, and can change in any release.
//! Applications use `tenure-client`, `tenure-idempotency` or `tenure-testing`.

// Only `build.rs` needs this crate, for the path of its sources.
use librocksdb_sys as _;
// RocksDB calls LZ4, so LZ4 must follow it on the linker's command line.
use lz4_sys as _;
