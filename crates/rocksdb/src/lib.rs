//! Links the RocksDB library that `build.rs` compiles. The bindings are the crate `rocksdb`.

// RocksDB calls LZ4, so LZ4 must follow it on the linker's command line.
use lz4_sys as _;
