//! The clock of leases.

use std::time::Duration;

use nix::libc;

/// Returns the time since the host started. Unlike an `Instant`, it advances while the host sleeps.
#[allow(unsafe_code, reason = "the standard library does not offer this clock")]
pub(crate) fn uptime() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is valid for writing, and the call keeps no pointer to it.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
    assert_eq!(result, 0, "Linux has CLOCK_BOOTTIME");
    nix::sys::time::TimeSpec::from(time).into()
}
