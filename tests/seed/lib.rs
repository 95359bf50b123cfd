//! Gives every test of a binary a fixed seed. Link it with `use tenure_seed as _;`.
//!
//! Hash maps, `select!`, `rand` and `uuid` all get their randomness from the C library's `getrandom`.
//! This crate defines that function, as the simulator does. The seed is `TENURE_SEED`, or 0. It is
//! printed to the test's output, which the runner shows after a failure.
//!
//! A test with paused time then repeats exactly, unless it uses real threads, sockets or clocks. It
//! needs its own process, as with nextest or `--exact`: tokio also seeds `select!` with the number of
//! runtimes that the process has built.

#![cfg(target_os = "linux")]

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::{LazyLock, Mutex, PoisonError};

static SEED: LazyLock<u64> = LazyLock::new(|| {
    std::env::var("TENURE_SEED").map_or(0, |seed| seed.parse().expect("TENURE_SEED is a number"))
});

/// The number of draws, by the name of the thread and by length. A test's thread has the test's name.
///
/// A version 7 UUID draws 8 more bytes in each new millisecond of real time. Counting by length keeps
/// those draws from shifting the others.
static DRAWS: Mutex<BTreeMap<String, BTreeMap<usize, u64>>> = Mutex::new(BTreeMap::new());

fn draw(length: usize) -> impl Iterator<Item = u8> {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or_default();
    let mut draws = DRAWS.lock().unwrap_or_else(PoisonError::into_inner);
    let by_length = draws.entry(name.to_owned()).or_default();
    // The main thread belongs to the runner, and its output is not captured.
    if by_length.is_empty() && name != "main" {
        eprintln!("TENURE_SEED={}", *SEED);
    }
    let count = by_length.entry(length).or_default();
    *count += 1;
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    let key = hasher.hash_one((*SEED, name, length, *count));
    (0_u64..).flat_map(move |word| hasher.hash_one((key, word)).to_le_bytes()).take(length)
}

/// Replaces the C library's function and keeps its contract.
#[expect(unsafe_code, reason = "a C function of this name is called wherever randomness is drawn")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(bytes: *mut u8, length: usize, _flags: u32) -> isize {
    for (at, byte) in draw(length).enumerate() {
        // SAFETY: the caller passes `length` writable bytes.
        unsafe { bytes.add(at).write(byte) };
    }
    length.cast_signed()
}
