//! Resident memory of a process, read from `/proc`.

use crate::process::Process;

/// Returns the peak resident memory of a process (`VmHWM`), in bytes.
///
/// # Panics
/// Panics if the process no longer exists.
#[must_use]
pub fn peak_bytes(process: Process) -> u64 {
    field_bytes(process, "VmHWM:")
}

/// Returns the current resident memory of a process (`VmRSS`), in bytes.
///
/// # Panics
/// Panics if the process no longer exists.
#[must_use]
pub fn current_bytes(process: Process) -> u64 {
    field_bytes(process, "VmRSS:")
}

/// Counts the heaps of glibc's `malloc` outside its main arena. Each is an aligned reservation of 64 MiB, whose unused
/// end is inaccessible.
///
/// # Panics
/// Panics if the process no longer exists.
#[must_use]
pub fn secondary_heaps(process: Process) -> usize {
    const HEAP_BYTES: u64 = 64 << 20;
    const MAX_STACK_GUARD_BYTES: u64 = 1 << 20;
    let address = |hex: &str| u64::from_str_radix(hex, 16).expect("addresses are hexadecimal");
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", process.id())).expect("the process exists");
    maps.lines()
        .filter_map(|line| line.split_once(" ---p ")?.0.split_once('-'))
        .map(|(start, end)| (address(start), address(end)))
        .filter(|(start, end)| end.is_multiple_of(HEAP_BYTES) && end - start > MAX_STACK_GUARD_BYTES)
        .count()
}

fn field_bytes(process: Process, name: &str) -> u64 {
    let field = process.status_field(name).unwrap_or_else(|| panic!("process {} has no {name}", process.id()));
    parse_kib(&field).unwrap_or_else(|| panic!("{name} of process {} is {field:?}", process.id()))
}

fn parse_kib(field: &str) -> Option<u64> {
    field.strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::{current_bytes, parse_kib, peak_bytes};
    use crate::process::Process;

    #[test]
    fn parses_kb_as_1024_bytes() {
        assert_eq!(parse_kib("12 kB"), Some(12 * 1024));
        assert_eq!(parse_kib("12 MB"), None);
    }

    #[test]
    fn peak_is_at_least_current_usage() {
        let me = Process::new(std::process::id());
        let now = current_bytes(me);
        assert!(now > 0 && peak_bytes(me) >= now);
    }
}
