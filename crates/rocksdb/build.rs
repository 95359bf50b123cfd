//! Compiles the RocksDB sources of `librocksdb-sys` as a unity build, and caches the library.
//!
//! That crate compiles 343 files one by one, and spends most of the time on the same headers.
//! `.cargo/config.toml` tells it that a library exists already. Where cargo does not read that file
//! (`cargo install --git`), or `ROCKSDB_LIB_DIR` names a real directory, this script does nothing.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

/// The value of `ROCKSDB_LIB_DIR` in `.cargo/config.toml`.
const DELEGATED: &str = "built-by-tenure-rocksdb";
/// Larger units repeat fewer headers, but use fewer cores and more memory.
const MIN_UNITS: usize = 2;
const MAX_UNITS: usize = 8;
/// Prefixes of the sources that a node never calls. If one is needed after all, the link fails.
const UNUSED: &[&str] = &[
    "test_util/",
    "tools/",
    "utilities/agg_merge/",
    "utilities/backup/",
    "utilities/blob_db/",
    "utilities/cache_dump_load",
    "utilities/env_mirror",
    "utilities/option_change_migration/",
    "utilities/persistent_cache/",
    "utilities/secondary_index/",
    "utilities/simulator_cache/",
    "utilities/sorted_run_builder/",
    "utilities/transactions/lock/",
    "utilities/transactions/optimistic",
    "utilities/transactions/pessimistic",
    "utilities/transactions/transaction_",
    "utilities/transactions/write_",
];
const LIBRARY: &str = "librocksdb.a";

fn main() -> Result<()> {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if !variable("ROCKSDB_LIB_DIR").is_ok_and(|directory| directory == DELEGATED) {
        return Ok(());
    }
    let sources = PathBuf::from(variable("DEP_ROCKSDB_CARGO_MANIFEST_DIR")?);
    let out = PathBuf::from(variable("OUT_DIR")?);
    let mut build = configure(&sources)?;
    let cache = cache_directory(&build, &sources).unwrap_or_else(|| out.join("cache"));
    fs::create_dir_all(&cache)?;

    // A build in another clone waits here, and then finds the library.
    let lock = File::create(cache.join("lock"))?;
    lock.lock()?;
    if !cache.join(LIBRARY).exists() {
        let work = out.join("units");
        build.include(variable("DEP_LZ4_INCLUDE")?).files(write_units(&sources, &work)?);
        build.out_dir(&work).try_compile("rocksdb")?;
        // An interrupted copy must not look like a library.
        fs::copy(work.join(LIBRARY), cache.join("partial"))?;
        fs::rename(cache.join("partial"), cache.join(LIBRARY))?;
        fs::remove_dir_all(work)?;
    }
    // A copy, so that the cache can be deleted at any time.
    fs::copy(cache.join(LIBRARY), out.join(LIBRARY))?;
    println!("cargo::rustc-link-search=native={}", out.display());
    println!("cargo::rustc-link-lib=static:-bundle=rocksdb");
    // A newer compiler's C++ library is missing on the machines that the binary is copied to.
    if has_static_standard_library(&build)? {
        println!("cargo::rustc-link-lib=static:-bundle=stdc++");
    }
    Ok(())
}

/// macOS has none, and Fedora packages it separately. The compiler prints a path if it finds the file.
fn has_static_standard_library(build: &cc::Build) -> Result<bool> {
    let mut compiler = build.try_get_compiler()?.to_command();
    Ok(compiler.arg("-print-file-name=libstdc++.a").output()?.stdout.starts_with(b"/"))
}

fn variable(name: &str) -> Result<String> {
    std::env::var(name).with_context(|| format!("cannot read {name}"))
}

/// The definitions and flags that `librocksdb-sys` uses with the feature `lz4`, and two for speed.
fn configure(sources: &Path) -> Result<cc::Build> {
    let mut build = cc::Build::new();
    build.cpp(true).std("c++20").warnings(false).cargo_metadata(false).cargo_warnings(true);
    build.flag("-w").flag("-include").flag("cstdint");
    build.includes(["rocksdb/include", "rocksdb", "."].map(|folder| sources.join(folder)));
    build.include(sources.join("rocksdb/third-party/gtest-1.8.1/fused-src"));

    let everywhere = [
        "HAVE_ALIGNED_NEW",
        "HAVE_UINT128_EXTENSION",
        "LZ4",
        "NDEBUG",
        "ROCKSDB_LIB_IO_POSIX",
        "ROCKSDB_PLATFORM_POSIX",
    ];
    let platform: &[&str] = match variable("CARGO_CFG_TARGET_OS")?.as_str() {
        "linux" => &[
            "OS_LINUX",
            "ROCKSDB_AUXV_GETAUXVAL_PRESENT",
            "ROCKSDB_FALLOCATE_PRESENT",
            "ROCKSDB_RANGESYNC_PRESENT",
            "ROCKSDB_SCHED_GETCPU_PRESENT",
        ],
        // As RocksDB's own build does: a plain fsync leaves the data in the disk's cache there.
        "macos" => &["OS_MACOSX", "HAVE_FULLFSYNC"],
        other => bail!("a node does not run on {other}"),
    };
    for name in everywhere.iter().chain(platform) {
        build.define(name, None);
    }

    // Other builds share their cached library with the earlier releases that the tests compile.
    if is_fully_optimized()? {
        // In position-independent code, GCC would inline no exported function.
        build.flag_if_supported("-fno-semantic-interposition");
        // Nothing reads these counters, and each key comparison would check whether they are on.
        build.define("NPERF_CONTEXT", None);
    }

    // Checksums use the processor's instructions only if the compiler may.
    let features = variable("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    for feature in features.split(',') {
        match feature {
            "sse4.2" => build.flag("-msse4.2"),
            "pclmulqdq" => build.flag("-mpclmul"),
            "avx2" => build.flag("-mavx2"),
            _ => continue,
        };
    }
    // On Arm, RocksDB checks at run time whether the processor has them.
    if variable("CARGO_CFG_TARGET_ARCH")? == "aarch64" {
        build.flag("-march=armv8-a+crc+crypto");
    }
    Ok(build)
}

/// A directory named after all that shapes the library, or `None` if the user has no cache.
fn cache_directory(build: &cc::Build, sources: &Path) -> Option<PathBuf> {
    let compiler = build.try_get_compiler().ok()?;
    let mut version = std::process::Command::new(compiler.path());
    let version = version.arg("--version").output().ok()?.stdout;
    let mut hasher = DefaultHasher::new();
    (version, compiler.args(), unused().ok()?, variable("TARGET").ok()?).hash(&mut hasher);

    let root = variable("XDG_CACHE_HOME").ok().filter(|root| !root.is_empty());
    let root = root.or_else(|| Some(variable("HOME").ok()? + "/.cache"))?;
    let name = format!("{}-{:016x}", sources.file_name()?.display(), hasher.finish());
    let directory = Path::new(&root).join("tenure").join(name);
    fs::create_dir_all(&directory).ok()?;
    Some(directory)
}

fn is_fully_optimized() -> Result<bool> {
    Ok(!matches!(variable("OPT_LEVEL")?.as_str(), "0" | "1"))
}

/// Fully optimized, GCC guesses the targets of virtual calls, and so refers to the transactions' code.
fn unused() -> Result<Vec<&'static str>> {
    let links_transactions = is_fully_optimized()?;
    let is_unused = |start: &&str| !links_transactions || !start.contains("/transactions/");
    Ok(UNUSED.iter().copied().filter(is_unused).collect())
}

/// One unit for each of cargo's jobs. Fully optimized, two units would need 8 GB together.
fn unit_count() -> Result<usize> {
    if is_fully_optimized()? {
        return Ok(MAX_UNITS);
    }
    Ok(variable("NUM_JOBS")?.parse::<usize>()?.clamp(MIN_UNITS, MAX_UNITS))
}

/// Writes files that each include a run of neighbouring sources, which share the most headers.
fn write_units(sources: &Path, work: &Path) -> Result<Vec<PathBuf>> {
    let list = fs::read_to_string(sources.join("rocksdb_lib_sources.txt"))?;
    // Macros of the system's headers leak into the rest of a unit, and unused sources leave symbols
    // undefined for the linker to discard. Both are tested only on Linux.
    let is_linux = variable("CARGO_CFG_TARGET_OS")? == "linux";
    let unused = unused()?;
    let is_needed = |file: &&str| !is_linux || !unused.iter().any(|start| file.starts_with(start));
    let files = list.split_whitespace().filter(is_needed);
    // The crate has a generated `build_version.cc` at its top.
    let files = files.map(|file| file.replace("util/build_version", "build_version"));
    let includes: Vec<String> = files.map(|file| format!("#include \"{file}\"\n")).collect();
    let per_unit = if is_linux { includes.len().div_ceil(unit_count()?) } else { 1 };
    fs::create_dir_all(work)?;
    let mut units = Vec::new();
    for (number, includes) in includes.chunks(per_unit).enumerate() {
        let unit = work.join(format!("unit-{number}.cc"));
        fs::write(&unit, includes.concat())?;
        units.push(unit);
    }
    Ok(units)
}
