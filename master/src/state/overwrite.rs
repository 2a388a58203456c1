use cairn_proto::Refusal;
use cairn_proto::records::{Key, KeyEntry, Precondition};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The policy for writing a file under an existing key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Overwrite {
    /// Replace the existing file.
    #[default]
    Replace,
    /// Write once, read many: refuse the write. Keys can still be deleted, and a session can commit its own file again.
    Worm,
}

impl Overwrite {
    /// Under `Worm`, refuses to open an existing key for writing unless the precondition names the key's current blob.
    /// The commit later checks that the same session wrote that blob.
    pub fn check_open(self, key: &Key, entry: Option<&KeyEntry>, precondition: Precondition) -> Result<(), Refusal> {
        match (self, entry) {
            (Self::Worm, Some(entry)) if precondition != Precondition::Blob(entry.blob) => Err(exists(key)),
            (Self::Worm | Self::Replace, _) => Ok(()),
        }
    }
}

fn exists(key: &Key) -> Refusal {
    Refusal::KeyExists { key: key.to_string() }
}
