use bytesize::{ByteSize, MIB};

use super::InvalidValue;

/// Smallest capacity accepted without a unit. A smaller number was probably meant as megabytes or gigabytes.
const SMALLEST_BARE_CAPACITY: u64 = MIB;
/// Smallest bandwidth accepted without a unit. A smaller number was probably meant as kilobytes or megabytes.
const SMALLEST_BARE_BANDWIDTH: u64 = 10_000;

/// Parses a number of bytes. `KiB`, `MiB` and so on are powers of 1024; `kB`, `MB`, `K` and `M` are powers of 1000.
pub fn size(text: &str) -> Result<ByteSize, InvalidValue> {
    match text.trim().replace(char::is_whitespace, " ").parse() {
        // `ByteSize` saturates on overflow.
        Ok(ByteSize(u64::MAX)) if text.trim().parse::<u64>().is_err() => {
            Err(InvalidValue::new(text, "is too large; write less than 16EiB"))
        }
        Ok(size) => Ok(size),
        Err(_) => Err(InvalidValue::new(text, "is not a size; write a number and a unit, such as 64KiB or 1.5TB")),
    }
}

/// Parses the size of a cell or stripe. These are powers of two, so a lone `K`, `M` or `G` is a power of 1024.
pub fn block_size(text: &str) -> Result<ByteSize, InvalidValue> {
    let decimal = size(text)?;
    let text = text.trim();
    if text.ends_with(['k', 'K', 'm', 'M', 'g', 'G']) { size(&format!("{text}iB")) } else { Ok(decimal) }
}

/// Parses an amount of memory or disk space. Fails for a small number without a unit, except 0.
pub fn capacity(text: &str) -> Result<ByteSize, InvalidValue> {
    match text.trim().parse() {
        Ok(number @ 1..SMALLEST_BARE_CAPACITY) => Err(InvalidValue::new(
            text,
            format!("has no unit and would mean {number} bytes; write {number}MiB, {number}GiB or {number}B"),
        )),
        _ => size(text),
    }
}

/// Parses the space that a node or device may use. Fails as [`capacity`] does, and for 0 without a unit.
pub fn storage_limit(text: &str) -> Result<ByteSize, InvalidValue> {
    if text.trim().parse() == Ok(0_u64) {
        return Err(InvalidValue::new(text, "is ambiguous; omit the limit to use the whole disk, or write 0B"));
    }
    capacity(text)
}

/// Parses bytes per second: a [`size`], with or without `/s`. Returns 0 for `0` and `unlimited`, which mean no limit.
pub fn bandwidth(text: &str) -> Result<ByteSize, InvalidValue> {
    let trimmed = text.trim();
    if trimmed.eq_ignore_ascii_case("unlimited") {
        return Ok(ByteSize(0));
    }
    let amount = match trimmed.split_once('/') {
        Some((amount, time)) if ["s", "sec", "second"].contains(&time.trim().to_ascii_lowercase().as_str()) => amount,
        _ => trimmed.strip_suffix("ps").filter(|amount| amount.ends_with('B')).unwrap_or(trimmed),
    };
    let amount = amount.trim_end();
    if may_be_bits(amount) {
        return Err(InvalidValue::new(text, "may mean bits; write bytes per second, such as 125MB/s for 1 Gbit/s"));
    }
    if let Ok(number @ 1..SMALLEST_BARE_BANDWIDTH) = amount.parse() {
        let why = format!("has no unit and would mean {number} bytes per second; write {number}MB/s or {number}B/s");
        return Err(InvalidValue::new(text, why));
    }
    match size(amount) {
        Ok(ByteSize(0)) if amount.contains(|digit| matches!(digit, '1'..='9')) => {
            Err(InvalidValue::new(text, "is less than one byte per second; write 0 for no limit"))
        }
        Ok(size) => Ok(size),
        Err(_) => Err(InvalidValue::new(text, "is not a bandwidth; write bytes per second, such as 100MB/s, or 0")),
    }
}

fn may_be_bits(amount: &str) -> bool {
    let lower = amount.to_ascii_lowercase();
    ["bit", "bits", "bps"].iter().any(|unit| lower.ends_with(unit))
        || ["Kb", "Mb", "Gb"].iter().any(|unit| amount.ends_with(unit))
}
