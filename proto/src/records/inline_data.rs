use bytes::Bytes;

use crate::Refusal;

/// Maximum size of the inline data in a segment record.
pub const INLINE_DATA_LIMIT_BYTES: usize = 4096;

/// The contents of a small segment, stored in its metadata record instead of on nodes. Holds 1 to
/// [`INLINE_DATA_LIMIT_BYTES`] bytes and an end-to-end checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InlineData {
    bytes: Bytes,
    crc32c: u32,
}

impl InlineData {
    /// Computes the checksum of `bytes`. Returns `None` if `bytes` is empty or too long.
    #[must_use]
    pub fn new(bytes: Bytes) -> Option<Self> {
        let crc32c = crc32c::crc32c(&bytes);
        (1..=INLINE_DATA_LIMIT_BYTES).contains(&bytes.len()).then_some(Self { bytes, crc32c })
    }

    /// Returns the inline bytes.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Decodes a record's inline data, or returns `None` if it has none. Fails on a checksum mismatch or excess length.
    pub(super) fn from_wire(bytes: Bytes, crc32c: u32) -> Result<Option<Self>, Refusal> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let length = bytes.len();
        let contents = Self::new(bytes).ok_or_else(|| {
            invalid(format!("inline data of {length} bytes exceeds the limit of {INLINE_DATA_LIMIT_BYTES}"))
        })?;
        if contents.crc32c != crc32c {
            return Err(invalid(format!(
                "inline data checksum mismatch: computed {:08x}, expected {crc32c:08x}",
                contents.crc32c
            )));
        }
        Ok(Some(contents))
    }

    pub(super) fn to_wire(contents: Option<&Self>) -> (Bytes, u32) {
        contents.map_or_else(Default::default, |contents| (contents.bytes.clone(), contents.crc32c))
    }
}

fn invalid(why: String) -> Refusal {
    Refusal::InvalidRequest { why }
}
