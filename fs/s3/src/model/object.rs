//! A file as S3 clients see it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cairn_client::{ETag, Key, UserAttributes};
use cairn_proto::records::{Attributes, DEFAULT_OWNER, DELIMITER, StampedEntry};
use http::HeaderValue;
use s3s::{S3Error, S3Result, dto};

use super::properties::{Properties, tags_of};

/// The last second of the year 9999, the latest time that S3 can express.
pub(super) const LATEST_TIME_SECONDS: u64 = 253_402_300_799;
/// Buckets and objects belong to the cluster, so all have this owner.
pub(crate) const OWNER: &str = "cairn";

/// Returns the ETag of a file. One that was not written through S3 has no MD5, and the part count tells clients so.
pub(crate) fn etag_of(file: &StampedEntry) -> ETag {
    file.etag.unwrap_or(ETag { hash: *file.entry.blob.as_bytes(), parts: 1 })
}

pub(crate) fn to_s3_etag(etag: ETag) -> dto::ETag {
    dto::ETag::Strong(etag.to_string())
}

/// Returns the properties of a file. A mount keeps the extended attributes when it changes the contents, but not the
/// ETag. Without an ETag they therefore describe earlier contents, and only the tags apply.
pub(crate) fn properties_of(file: &StampedEntry, attributes: &UserAttributes) -> Properties {
    if file.etag.is_some() {
        Properties::decode(attributes)
    } else {
        Properties { tags: tags_of(attributes), ..Properties::default() }
    }
}

/// Returns a file's modification time in whole seconds, as HTTP dates have it.
pub(crate) fn last_modified(attributes: &Attributes) -> dto::Timestamp {
    timestamp(u64::try_from(attributes.mtime_seconds).unwrap_or(0))
}

pub(crate) fn timestamp(unix_seconds: u64) -> dto::Timestamp {
    (UNIX_EPOCH + Duration::from_secs(unix_seconds.min(LATEST_TIME_SECONDS))).into()
}

pub(crate) fn date_header(date: &dto::Timestamp, format: dto::TimestampFormat) -> S3Result<HeaderValue> {
    let mut text = Vec::new();
    date.format(format, &mut text).map_err(S3Error::internal_error)?;
    HeaderValue::try_from(text).map_err(S3Error::internal_error)
}

/// Converts a size to the signed type of S3's messages.
pub(crate) fn signed(size_bytes: u64) -> i64 {
    i64::try_from(size_bytes).unwrap_or(i64::MAX)
}

pub(crate) fn owner() -> dto::Owner {
    dto::Owner { display_name: Some(OWNER.to_owned()), id: Some(OWNER.to_owned()) }
}

/// Returns the attributes of a file that is written under `key` at `now`.
pub(crate) fn new_attributes(key: &Key, now: SystemTime) -> Attributes {
    let mode = if key.as_str().ends_with(DELIMITER) { 0o755 } else { 0o644 };
    modified_at(Attributes { mode, uid: DEFAULT_OWNER, gid: DEFAULT_OWNER, ..Attributes::default() }, now)
}

pub(crate) fn modified_at(attributes: Attributes, now: SystemTime) -> Attributes {
    let since_1970 = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    Attributes {
        mtime_seconds: signed(since_1970.as_secs()),
        mtime_nanoseconds: since_1970.subsec_nanos(),
        ..attributes
    }
}
