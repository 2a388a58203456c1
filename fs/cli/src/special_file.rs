use cairn_proto::records::{Attributes, FileKind};
use serde::{Deserialize, Serialize};

/// The type of a special file, as the field `special` of JSON output and backup lists names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SpecialFile {
    Fifo,
    Socket,
}

impl SpecialFile {
    pub(crate) fn of(attributes: &Attributes) -> Option<Self> {
        [Self::Fifo, Self::Socket].into_iter().find(|special| special.kind() == attributes.kind())
    }

    pub(crate) const fn kind(self) -> FileKind {
        match self {
            Self::Fifo => FileKind::Fifo,
            Self::Socket => FileKind::Socket,
        }
    }

    /// Returns the name of the type in messages.
    pub(crate) const fn noun(self) -> &'static str {
        match self {
            Self::Fifo => "FIFO",
            Self::Socket => "socket",
        }
    }
}
