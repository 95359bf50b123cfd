//! Linked only into the instrumented binary, with `--wrap=_exit`. A node ends with `_exit`, which skips
//! the handler that writes the profile.

#![no_std]

use core::ffi::c_int;

unsafe extern "C" {
    safe fn __llvm_profile_dump() -> c_int;
    safe fn __real__exit(status: c_int) -> !;
}

#[unsafe(no_mangle)]
extern "C" fn __wrap__exit(status: c_int) -> ! {
    __llvm_profile_dump();
    __real__exit(status)
}
