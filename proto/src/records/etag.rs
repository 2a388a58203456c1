use std::fmt;
use std::str::FromStr;

use bytes::Bytes;

use crate::{Refusal, wire};

/// The tag by which S3 clients identify the contents of an object. The masters store it, but cannot verify it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ETag {
    /// The MD5 of the contents, or of the concatenated hashes of the parts.
    pub hash: [u8; 16],
    /// The number of parts, or 0 if `hash` is the MD5 of the contents.
    pub parts: u16,
}

/// Formats the tag as S3 does, without quotes.
impl fmt::Display for ETag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", u128::from_be_bytes(self.hash))?;
        if self.parts == 0 { Ok(()) } else { write!(formatter, "-{}", self.parts) }
    }
}

impl FromStr for ETag {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let (hash, parts) = text.split_once('-').unwrap_or((text, "0"));
        let parsed = u128::from_str_radix(hash, 16).ok().zip(parts.parse().ok());
        let etag = parsed.map(|(hash, parts)| Self { hash: hash.to_be_bytes(), parts });
        etag.filter(|etag| etag.to_string() == text).ok_or_else(invalid)
    }
}

impl TryFrom<wire::EntityTag> for ETag {
    type Error = Refusal;

    fn try_from(etag: wire::EntityTag) -> Result<Self, Refusal> {
        let fields = etag.hash.as_ref().try_into().ok().zip(etag.parts.try_into().ok());
        fields.map(|(hash, parts)| Self { hash, parts }).ok_or_else(invalid)
    }
}

impl From<ETag> for wire::EntityTag {
    fn from(etag: ETag) -> Self {
        Self { hash: Bytes::copy_from_slice(&etag.hash), parts: etag.parts.into() }
    }
}

fn invalid() -> Refusal {
    Refusal::invalid(format!("an ETag must have a hash of 16 bytes and at most {} parts", u16::MAX))
}

#[cfg(test)]
mod tests {
    use super::ETag;
    use crate::wire;

    #[test]
    fn text_and_wire_forms_round_trip() {
        for text in ["0cc175b9c0f1b6a831c399e269772661", "0cc175b9c0f1b6a831c399e269772661-10000"] {
            let etag: ETag = text.parse().unwrap();
            assert_eq!(etag.to_string(), text);
            assert_eq!(ETag::try_from(wire::EntityTag::from(etag)), Ok(etag));
        }
        for text in ["", "cc", "0cc175b9c0f1b6a831c399e269772661-0", "0cc175b9c0f1b6a831c399e269772661-70000"] {
            assert!(text.parse::<ETag>().is_err(), "{text}");
        }
    }
}
