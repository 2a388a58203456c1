//! The keys of buckets, objects and uploads.
//!
//! | key | meaning |
//! |---|---|
//! | `<bucket>/` | a bucket |
//! | `<bucket>/<name>` | an object |
//! | `.s3/uploads/<bucket>/<name>\x01<id>` | an open upload |
//! | `.s3/parts/<id>/<number>` | a part |
//!
//! No bucket name starts with a dot, so S3 clients cannot address the last two.

use std::fmt;

use cairn_proto::records::{DELIMITER, InvalidKey, KEY_LIMIT_BYTES, Key, UploadKey, VersionId};
use s3s::{S3Result, s3_error};
use uuid::Uuid;

/// The prefix of all open uploads.
pub(crate) const UPLOADS: &str = UploadKey::RECORDS;
/// The prefix of all parts.
pub(crate) const PARTS: &str = UploadKey::PARTS;
/// Separates an object's name from an upload id.
pub(crate) const ID_SEPARATOR: char = UploadKey::ID_SEPARATOR;
/// The length of the separator and the id.
pub(crate) const ID_SUFFIX_BYTES: usize = 33;
/// The highest part number.
pub(crate) const PARTS_LIMIT: u16 = 10_000;

/// Returns the marker of a bucket, which is also the prefix of its objects.
pub(crate) fn bucket_marker(bucket: &str) -> S3Result<Key> {
    Key::try_from(format!("{bucket}{DELIMITER}")).map_err(|error| s3_error!(InvalidBucketName, "{error}"))
}

/// Returns the prefix of a bucket's open uploads.
pub(crate) fn uploads_of(bucket: &str) -> String {
    format!("{UPLOADS}{bucket}{DELIMITER}")
}

/// The keys of an object and of its bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ObjectName {
    pub marker: Key,
    pub key: Key,
    /// The version that the request selects. `None` is the latest.
    pub version: Option<VersionId>,
}

impl ObjectName {
    pub(crate) fn new(bucket: &str, name: &str) -> S3Result<Self> {
        if name.is_empty() {
            return Err(s3_error!(InvalidArgument, "the key must not be empty"));
        }
        let marker = bucket_marker(bucket)?;
        Ok(Self { key: checked_key(format!("{marker}{name}"), name.len())?, marker, version: None })
    }

    pub(crate) fn of_version(bucket: &str, name: &str, id: Option<&str>) -> S3Result<Self> {
        Ok(Self { version: id.map(version_id).transpose()?, ..Self::new(bucket, name)? })
    }

    /// Returns the key of the record of an upload to this object.
    pub(crate) fn upload(&self, id: UploadId) -> S3Result<Key> {
        let name_bytes = self.key.as_str().len() - self.marker.as_str().len();
        checked_key(format!("{UPLOADS}{}{ID_SEPARATOR}{id}", self.key), name_bytes)
    }
}

pub(crate) fn version_id(text: &str) -> S3Result<VersionId> {
    text.parse::<VersionId>().map_err(|why| s3_error!(InvalidArgument, "{why}"))
}

/// Validates a key that contains an object name of `name_bytes`.
fn checked_key(key: String, name_bytes: usize) -> S3Result<Key> {
    Key::try_from(key).map_err(|error| match error {
        InvalidKey::TooLong(length) => {
            let limit = KEY_LIMIT_BYTES - (length - name_bytes);
            s3_error!(KeyTooLongError, "the key has {name_bytes} bytes; the limit for this request is {limit}")
        }
        InvalidKey::Empty | InvalidKey::Nul => s3_error!(InvalidArgument, "{error}"),
    })
}

/// The id of a multipart upload. Ids sort by their creation time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UploadId(Uuid);

impl UploadId {
    pub(crate) fn generate() -> Self {
        Self(Uuid::now_v7())
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        Uuid::try_parse(text).ok().map(Self).filter(|id| id.to_string() == text)
    }

    /// Splits the key of an upload, or its end, into the text before the id and the id.
    pub(crate) fn split_from(key: &str) -> Option<(&str, Self)> {
        let (name, id) = key.rsplit_once(ID_SEPARATOR)?;
        Some((name, Self::parse(id)?))
    }

    /// Returns the prefix of the upload's parts. It is not itself stored.
    pub(crate) fn parts(self) -> Key {
        Key::try_from(format!("{PARTS}{self}{DELIMITER}")).expect("the key is short and printable")
    }

    pub(crate) fn part(self, number: u16) -> Key {
        Key::try_from(format!("{}{number:05}", self.parts())).expect("the key is short and printable")
    }
}

impl fmt::Display for UploadId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.simple().fmt(formatter)
    }
}

/// Validates a part number.
pub(crate) fn part_number(number: i32) -> S3Result<u16> {
    let valid = u16::try_from(number).ok().filter(|number| (1..=PARTS_LIMIT).contains(number));
    valid.ok_or_else(|| s3_error!(InvalidArgument, "the part number must be between 1 and {PARTS_LIMIT}"))
}

#[cfg(test)]
mod tests {
    use s3s::S3ErrorCode;

    use super::{ID_SUFFIX_BYTES, ObjectName, UploadId};

    #[test]
    fn no_object_has_the_key_of_its_bucket() {
        assert!(ObjectName::new("photos", "").is_err());
        assert_eq!(ObjectName::new("photos", "/").unwrap().key.as_str(), "photos//");
    }

    #[test]
    fn a_long_name_is_refused_with_the_limit() {
        let error = ObjectName::new("photos", &"a".repeat(1018)).unwrap_err();
        assert_eq!(*error.code(), S3ErrorCode::KeyTooLongError);
        assert!(error.message().unwrap().ends_with("is 1017"));
        let error = ObjectName::new("photos", &"a".repeat(1017)).unwrap().upload(UploadId::generate()).unwrap_err();
        assert!(error.message().unwrap().ends_with("is 972"));
    }

    #[test]
    fn uploads_sort_by_name_and_then_by_age() {
        let (first, second) = (UploadId::generate(), UploadId::generate());
        let key = |name, id| ObjectName::new("photos", name).unwrap().upload(id).unwrap();
        assert!(key("a", first) < key("a", second) && key("a", second) < key("a b", first));
        assert_eq!(UploadId::split_from(key("a", first).as_str()), Some((".s3/uploads/photos/a", first)));
        assert_eq!(first.to_string().len() + 1, ID_SUFFIX_BYTES);
    }
}
