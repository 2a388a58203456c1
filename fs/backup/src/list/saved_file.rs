//! The file record of a backup list.

use cairn_client::FoundBlob;
use cairn_codec::{InvalidLayout, Layout};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{
    Attributes, ETag, FileKind, Key, LINK_TARGET_LIMIT_BYTES, SHARED_BITS, UserAttributes, wire_layout,
};
use cairn_proto::wire;
use hex_simd::AsciiCase;
use serde::{Deserialize, Serialize};

use super::saved_setting::SavedSetting;
use super::saved_version::SavedVersion;
use crate::fingerprint::Fingerprint;

/// The metadata of one file in a backup.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedFile {
    pub(crate) key: String,
    pub(crate) uuid: String,
    pub(crate) size: u64,
    mode: u32,
    uid: u32,
    gid: u32,
    mtime_s: i64,
    mtime_ns: u32,
    digest: String,
    row_bytes: u64,
    /// The file's layout. `None` for an empty file, and in format 1 lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    layout: Option<SavedLayout>,
    /// A field of its own, so that an older release refuses the line instead of restoring a regular file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    symlink: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    special: Option<SpecialFile>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    xattrs: Vec<SavedAttribute>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    /// Whether the object has a public ACL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) public: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) bucket_settings: Vec<SavedSetting>,
    /// `None` without versioning, and for a file that has not changed since versioning began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<SavedVersion>,
}

/// An extended attribute. Neither its name nor its value need be text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct SavedAttribute {
    name_hex: String,
    hex: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct SavedLayout {
    data: u32,
    code: u32,
    cell_bytes: u32,
    stripe_bytes: u64,
}

impl SavedFile {
    pub(crate) fn of(key: &str, found: &FoundBlob) -> Self {
        let attributes = found.entry().attributes;
        let Fingerprint { size, digest, row_bytes } = Fingerprint::of(found);
        let layout = found.layout().map(wire_layout).map(|layout| SavedLayout {
            data: layout.data,
            code: layout.code,
            cell_bytes: layout.cell_size_bytes,
            stripe_bytes: layout.stripe_size_bytes,
        });
        let xattrs = found.user_attributes().iter();
        let xattrs =
            xattrs.map(|(name, value)| SavedAttribute { name_hex: to_hex(name.as_bytes()), hex: to_hex(value) });
        Self {
            key: key.to_owned(),
            uuid: found.blob().id.to_string(),
            size,
            mode: attributes.permissions(),
            uid: attributes.uid,
            gid: attributes.gid,
            mtime_s: attributes.mtime_seconds,
            mtime_ns: attributes.mtime_nanoseconds,
            digest,
            row_bytes,
            layout,
            symlink: attributes.is_symlink(),
            special: SpecialFile::of(&attributes),
            xattrs: xattrs.collect(),
            etag: found.stamped_entry().etag.map(|etag| etag.to_string()),
            public: found.is_public(),
            bucket_settings: Vec::new(),
            version: None,
        }
    }

    /// Validates the key, blob id, attributes and layout. Returns the reason if a restore would refuse the record.
    pub(crate) fn validate(&self) -> Result<(), String> {
        Key::check(&self.key).map_err(|error| error.to_string())?;
        self.uuid.parse::<BlobId>().map_err(|error| format!("invalid blob id: {error}"))?;
        Attributes::try_from(wire::Attributes::from(self.attributes())).map_err(|error| error.to_string())?;
        if self.symlink && !(1..=LINK_TARGET_LIMIT_BYTES as u64).contains(&self.size) {
            return Err(format!("the target of a link must have 1 to {LINK_TARGET_LIMIT_BYTES} bytes"));
        }
        if self.special.is_some() && self.size > 0 {
            return Err("a FIFO or socket must be empty".to_owned());
        }
        self.decode_user_attributes()?;
        self.etag.as_deref().map(str::parse::<ETag>).transpose().map_err(|error| error.to_string())?;
        self.version.iter().try_for_each(SavedVersion::validate)?;
        for setting in &self.bucket_settings {
            setting.to_wire().check(&self.key).map_err(|error| error.to_string())?;
        }
        self.layout().map(drop).map_err(|error| error.to_string())
    }

    pub(crate) fn attributes(&self) -> Attributes {
        let attributes = Attributes {
            mode: self.mode,
            uid: self.uid,
            gid: self.gid,
            mtime_seconds: self.mtime_s,
            mtime_nanoseconds: self.mtime_ns,
        };
        let ordinary = if self.symlink { FileKind::Symlink } else { FileKind::Regular };
        attributes.with_kind(self.special.map_or(ordinary, SpecialFile::kind))
    }

    pub(crate) fn restrict_to_owner(&mut self) {
        if !self.symlink {
            self.mode &= !SHARED_BITS;
        }
    }

    pub(crate) fn user_attributes(&self) -> UserAttributes {
        self.decode_user_attributes().expect("the reader returns only valid lines")
    }

    fn decode_user_attributes(&self) -> Result<UserAttributes, String> {
        let decode = |saved: &SavedAttribute| {
            Some(wire::UserAttribute { name: from_hex(&saved.name_hex)?.into(), value: from_hex(&saved.hex)?.into() })
        };
        let attributes: Option<_> = self.xattrs.iter().map(decode).collect();
        let attributes = attributes.ok_or("an extended attribute is not hexadecimal")?;
        UserAttributes::try_from(wire::UserAttributes { attributes }).map_err(|error| error.to_string())
    }

    /// Returns the memory that the extended attributes take.
    pub(crate) fn user_attribute_bytes(&self) -> usize {
        self.xattrs.iter().map(|saved| size_of::<SavedAttribute>() + saved.name_hex.len() + saved.hex.len()).sum()
    }

    /// Returns the ETag of a file that was written through S3.
    pub(crate) fn etag(&self) -> Option<ETag> {
        self.etag.as_ref().map(|text| text.parse().expect("the reader returns only valid lines"))
    }

    pub(crate) fn layout(&self) -> Result<Option<Layout>, InvalidLayout> {
        self.layout.map(|saved| Layout::new(saved.data, saved.code, saved.cell_bytes, saved.stripe_bytes)).transpose()
    }

    pub(crate) fn has_layout(&self) -> bool {
        self.layout.is_some()
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        Fingerprint { size: self.size, digest: self.digest.clone(), row_bytes: self.row_bytes }
    }

    /// Returns a valid record for tests. Its digest matches no data.
    #[cfg(test)]
    pub(crate) fn example(key: &str, blob: BlobId) -> Self {
        Self {
            key: key.to_owned(),
            uuid: blob.to_string(),
            size: 1,
            mode: 0o644,
            uid: 1,
            gid: 2,
            mtime_s: 3,
            mtime_ns: 4,
            digest: String::new(),
            row_bytes: 16,
            layout: None,
            symlink: false,
            special: None,
            xattrs: Vec::new(),
            etag: None,
            public: false,
            bucket_settings: Vec::new(),
            version: None,
        }
    }
}

/// The type of a special file, as the field `special` of JSON output and backup lists names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SpecialFile {
    Fifo,
    Socket,
}

impl SpecialFile {
    pub fn of(attributes: &Attributes) -> Option<Self> {
        [Self::Fifo, Self::Socket].into_iter().find(|special| special.kind() == attributes.kind())
    }

    pub const fn kind(self) -> FileKind {
        match self {
            Self::Fifo => FileKind::Fifo,
            Self::Socket => FileKind::Socket,
        }
    }

    /// Returns the name of the type in messages.
    pub const fn noun(self) -> &'static str {
        match self {
            Self::Fifo => "FIFO",
            Self::Socket => "socket",
        }
    }
}

/// Encodes bytes for JSON.
pub fn to_hex(bytes: &[u8]) -> String {
    hex_simd::encode_to_string(bytes, AsciiCase::Lower)
}

/// Decodes the output of [`to_hex`]. Returns `None` if `hex` is not hexadecimal.
pub(crate) fn from_hex(hex: &str) -> Option<Vec<u8>> {
    hex_simd::decode_to_vec(hex).ok()
}
