use std::str::FromStr;

use cairn_proto::records::{InvalidKey, Key};

/// The key prefix of a mount. It is either empty or a valid key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Prefix(Option<Key>);

impl Prefix {
    pub(crate) fn as_str(&self) -> &str {
        self.0.as_ref().map_or("", Key::as_str)
    }
}

impl FromStr for Prefix {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        if text.is_empty() { Ok(Self::default()) } else { Key::try_from(text).map(|key| Self(Some(key))) }
    }
}
