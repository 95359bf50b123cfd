//! The only source of randomness in this process. It makes two runs of one seed equal.
//!
//! All random numbers come from one function of the C library, `getrandom`: the keys of hash maps,
//! the order in which `select!` polls its branches, election timeouts. This binary defines its own
//! `getrandom`, which returns a stream of numbers drawn from the run's seed. The standard library
//! documents that its use of the function may be replaced in this way.
//!
//! The real clocks are random, too: a version 7 UUID draws more numbers in each new millisecond. So
//! this binary also defines `clock_gettime`, which returns a constant.

use std::ffi::c_int;
use std::io::Read as _;
use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, Timespec};

/// The state of the stream.
static STREAM: AtomicU64 = AtomicU64::new(0);

/// From now on the process draws from the stream of `seed`. A thread keeps random state that it has
/// already drawn, so start a new thread after this.
pub(crate) fn begin(seed: u64) {
    STREAM.store(seed.wrapping_mul(0x2545_f491_4f6c_dd1d), Ordering::SeqCst);
}

/// A random number that does not depend on the stream, for the first seed of a campaign.
pub(crate) fn unknown() -> u64 {
    let mut bytes = [0; 8];
    let drawn =
        std::fs::File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
    drawn.expect("the kernel has random numbers");
    u64::from_le_bytes(bytes) >> 24
}

/// The next number of the stream (SplitMix64).
fn next() -> u64 {
    const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut z = STREAM.fetch_add(STEP, Ordering::SeqCst).wrapping_add(STEP);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Replaces the C library's function and keeps its contract.
#[expect(unsafe_code, reason = "a C function of this name is called wherever randomness is drawn")]
#[unsafe(no_mangle)]
extern "C" fn getrandom(bytes: *mut u8, length: usize, _flags: u32) -> isize {
    for at in 0..length {
        let [byte, ..] = next().to_le_bytes();
        // SAFETY: the caller passes `length` writable bytes.
        unsafe { bytes.add(at).write(byte) };
    }
    isize::try_from(length).unwrap_or(isize::MAX)
}

/// The kernel's monotonic clock, for the duration of a campaign. rustix bypasses the C library.
pub(crate) fn uptime() -> Duration {
    rustix::time::clock_gettime(ClockId::Monotonic).try_into().expect("it is not negative")
}

/// Replaces the C library's function.
#[expect(unsafe_code, reason = "a C function of this name is called wherever a clock is read")]
#[unsafe(no_mangle)]
extern "C" fn clock_gettime(_clock: c_int, time: &mut MaybeUninit<Timespec>) -> c_int {
    time.write(Timespec { tv_sec: 1_700_000_000, tv_nsec: 0 });
    0
}
