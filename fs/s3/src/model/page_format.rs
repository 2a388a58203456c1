//! The parameters that all listings share.

use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::{CommonPrefix, EncodingType};
use s3s::{S3Result, s3_error};

/// Maximum and default number of entries in a page, as in S3.
const PAGE_LIMIT: u16 = 1000;
pub(crate) const ENCODED_BYTES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
/// The ASCII bytes that a decoder would change or XML cannot hold.
const AMBIGUOUS_BYTES: &AsciiSet = &CONTROLS.remove(b'\t').remove(b'\n').remove(b'\r').add(b'%').add(b'+');

/// The size of a page, and the encoding of its names.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PageFormat {
    pub limit: u16,
    encodes: bool,
}

impl PageFormat {
    pub(crate) fn new(size: Option<i32>, encoding: Option<&EncodingType>) -> S3Result<Self> {
        let limit = u16::try_from(size.unwrap_or(i32::MAX).min(PAGE_LIMIT.into()));
        let limit = limit.map_err(|_| s3_error!(InvalidArgument, "the size of a page must not be negative"))?;
        if encoding.is_some_and(|encoding| encoding.as_str() != EncodingType::URL) {
            return Err(s3_error!(InvalidArgument, "encoding-type must be url"));
        }
        Ok(Self { limit, encodes: encoding.is_some() })
    }

    pub(crate) fn encode(self, name: &str) -> String {
        if self.encodes { utf8_percent_encode(name, ENCODED_BYTES).to_string() } else { name.to_owned() }
    }

    /// Encodes as little as possible of a name that some clients decode and others do not.
    pub(crate) fn encode_sparingly(self, name: &str) -> String {
        if self.encodes { utf8_percent_encode(name, AMBIGUOUS_BYTES).to_string() } else { name.to_owned() }
    }

    /// Encodes a name that the response omits if it is empty.
    pub(crate) fn encode_some(self, name: &str) -> Option<String> {
        (!name.is_empty()).then(|| self.encode(name))
    }

    pub(crate) fn common_prefixes(self, groups: &[String]) -> Vec<CommonPrefix> {
        groups.iter().map(|group| CommonPrefix { prefix: Some(self.encode(group)) }).collect()
    }
}
