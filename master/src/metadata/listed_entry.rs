//! The entry of a listed key, which is decoded only as far as the response needs it.

use bytes::Bytes;
use cairn_proto::records::{FileKind, NamePacker};
use cairn_proto::wire;

use crate::state::failure::StateError;
use crate::state::{decode, decode_entry};

/// The size that a name counts for in the limit of a response, in addition to its key.
const NAME_BYTES: usize = 24;

/// The entry of a key that a listing has found.
pub(super) enum ListedEntry {
    /// The record `value` at the store key `at`.
    Encoded { at: Bytes, value: Bytes },
    /// The entry of a former version.
    Decoded(Box<wire::KeyEntry>),
}

/// The fields of a `wire::KeyEntry` that a name has. Decoding them allocates nothing.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct NameFields {
    #[prost(uint64, tag = "2")]
    serial: u64,
    #[prost(uint64, tag = "3")]
    size_bytes: u64,
    #[prost(message, optional, tag = "4")]
    attributes: Option<ModeField>,
    #[prost(uint64, tag = "5")]
    file: u64,
}

/// The mode of a `wire::Attributes`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct ModeField {
    #[prost(uint32, tag = "1")]
    mode: u32,
}

impl ListedEntry {
    pub(super) fn decoded(entry: impl Into<wire::KeyEntry>) -> Self {
        Self::Decoded(Box::new(entry.into()))
    }

    pub(super) fn into_entry(self) -> Result<wire::KeyEntry, StateError> {
        match self {
            Self::Encoded { at, value } => Ok(decode_entry(&at, &value)?),
            Self::Decoded(entry) => Ok(*entry),
        }
    }

    fn name_fields(&self) -> Result<NameFields, StateError> {
        match self {
            Self::Encoded { at, value } => Ok(decode(at, value)?),
            Self::Decoded(entry) => Ok(NameFields {
                serial: entry.serial,
                size_bytes: entry.size_bytes,
                attributes: entry.attributes.as_ref().map(|attributes| ModeField { mode: attributes.mode }),
                file: entry.file,
            }),
        }
    }
}

/// Returns true if a page with `entries` items has all the entries that a request's `names_after` allows.
pub(super) fn lists_names(names_after: Option<u32>, entries: usize) -> bool {
    names_after.is_some_and(|limit| entries >= limit as usize)
}

/// Adds `name` to `names`, and returns the size that it counts for. Only a directory without a marker has no entry.
pub(super) fn add_name(names: &mut NamePacker, name: &str, entry: Option<&ListedEntry>) -> Result<usize, StateError> {
    let fields = entry.map(ListedEntry::name_fields).transpose()?.unwrap_or_default();
    let file = if fields.file == 0 { fields.serial } else { fields.file };
    names.push(name, file, fields.size_bytes, FileKind::of_mode(fields.attributes.unwrap_or_default().mode));
    Ok(name.len() + NAME_BYTES)
}
