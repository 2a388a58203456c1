//! The record of an open upload.

use cairn_client::{ClientError, Key, Layout, UserAttributes};
use cairn_proto::records::StampedEntry;
use cairn_proto::security::Right;
use cairn_proto::wire::ObjectLock;
use s3s::{S3Result, s3_error};

use crate::error::{no_such_upload, to_s3};
use crate::model::checksum::{Algorithm, ChecksumScheme};
use crate::model::lock;
use crate::model::names::{ObjectName, PARTS_LIMIT, UploadId};
use crate::model::properties::{CHECKSUM, HEADERS, TAGS, read, read_text, tags_of, write};
use crate::model::stored_headers::StoredHeaders;
use crate::model::tags::Tags;
use crate::store::{Caller, Query, Store};

const LAYOUT: &str = "layout";
/// Clients choose part sizes that are multiples of this.
const USUAL_PART_UNIT_BYTES: usize = 1 << 20;

/// The keys of an upload that a caller may use. The upload need not exist.
#[derive(Debug, Clone)]
pub(super) struct Upload {
    pub name: ObjectName,
    pub id: UploadId,
    /// The key of the record.
    pub key: Key,
}

/// The choices that were made when an upload was created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UploadRecord {
    pub headers: StoredHeaders,
    pub tags: Tags,
    pub checksum: Option<ChecksumScheme>,
    /// The layout of all parts.
    pub layout: Layout,
    pub lock: Option<ObjectLock>,
}

impl Upload {
    /// Fails unless the caller may write the object.
    pub(super) fn new(caller: &Caller, bucket: &str, key: &str, id: &str) -> S3Result<Self> {
        let name = ObjectName::new(bucket, key)?;
        caller.require(Right::Write, name.key.as_str())?;
        let id = UploadId::parse(id).ok_or_else(no_such_upload)?;
        Ok(Self { key: name.upload(id)?, name, id })
    }

    /// Reads the record. Fails if the upload or its bucket does not exist.
    pub(super) async fn record(&self, store: &Store) -> S3Result<UploadRecord> {
        let find = async { store.client.user_attributes(&self.key).await.map_err(to_s3)?.ok_or_else(no_such_upload) };
        let (_, attributes) = store.in_bucket(&self.name.marker, find).await?;
        self.decode(store, &attributes).await
    }

    /// Like [`Self::record`], and also returns whether the object will be public.
    pub(super) async fn record_with_acl(&self, store: &Store) -> S3Result<(UploadRecord, bool)> {
        let find = async { store.client.look_up(&self.key).await.map_err(to_s3)?.ok_or_else(no_such_upload) };
        let found = store.in_bucket(&self.name.marker, find).await?;
        Ok((self.decode(store, found.user_attributes()).await?, found.is_public()))
    }

    /// Decodes the record. Its layout yields to a narrower one, because the object's pool may have too few nodes for it.
    async fn decode(&self, store: &Store, attributes: &UserAttributes) -> S3Result<UploadRecord> {
        let record = UploadRecord::decode(attributes).ok_or_else(damaged_record)?;
        let current = store.client.layout_for(&self.name.key).await.map_err(to_s3)?;
        let layout = if current.chunks() < record.layout.chunks() { layout_for_parts(current) } else { record.layout };
        Ok(UploadRecord { layout, ..record })
    }
}

fn damaged_record() -> s3s::S3Error {
    s3_error!(NoSuchUpload, "the upload's record was damaged")
}

impl UploadRecord {
    pub(super) fn encode(&self) -> S3Result<UserAttributes> {
        let Self { headers, tags, checksum, layout, lock } = self;
        let checksum = checksum.map(|scheme| format!("{} {}", scheme.algorithm.name(), scheme.kind()));
        let layout = format!("{layout} {} {}", layout.cell_size_bytes(), layout.stripe_size_bytes());
        let layout = layout + lock::encode(*lock)?.as_str();
        let values = [
            (HEADERS, headers.encode()),
            (TAGS, tags.encode()),
            (CHECKSUM, checksum.unwrap_or_default().into()),
            (LAYOUT, layout.into()),
        ];
        write(UserAttributes::default(), values)
    }

    fn decode(attributes: &UserAttributes) -> Option<Self> {
        let mut lines = read_text(attributes, LAYOUT).lines();
        let fields: Vec<&str> = lines.next()?.split(['+', ' ']).collect();
        let [data, code, cell, stripe] = fields[..] else { return None };
        let layout =
            Layout::new(data.parse().ok()?, code.parse().ok()?, cell.parse().ok()?, stripe.parse().ok()?).ok()?;
        let checksum = read_text(attributes, CHECKSUM).split_once(' ');
        let checksum = checksum.map(|(name, kind)| ChecksumScheme::new(name, Some(kind))).transpose().ok()?;
        Some(Self {
            headers: StoredHeaders::decode(read(attributes, HEADERS)),
            tags: tags_of(attributes),
            checksum,
            layout,
            lock: lock::decode(lines).ok()?,
        })
    }

    pub(super) fn algorithm(&self) -> Option<Algorithm> {
        self.checksum.map(|scheme| scheme.algorithm)
    }
}

/// Returns the layout for parts. Only parts of whole rows can be joined, so its rows must divide the usual part sizes.
/// It has the code chunks of `default`, and the next lower power of two of data chunks.
pub(crate) fn layout_for_parts(default: Layout) -> Layout {
    let data = 1 << default.data().ilog2();
    let cell = (1 << default.cell_size_bytes().ilog2()).min(USUAL_PART_UNIT_BYTES / data);
    let [data, code, cell] = [data, default.code(), cell].map(|number| u32::try_from(number).unwrap_or(0));
    Layout::new(data, code, cell, default.stripe_size_bytes()).unwrap_or(default)
}

/// Returns all stored parts of an upload.
pub(super) async fn stored_parts(store: &Store, id: UploadId) -> Result<Vec<(u16, StampedEntry)>, ClientError> {
    let (mut parts, mut after) = (Vec::new(), 0);
    loop {
        let (page, has_more) = list_parts(store, id, after, PARTS_LIMIT).await?;
        parts.extend(page);
        match parts.last() {
            Some((last, _)) if has_more && *last > after => after = *last,
            _ => return Ok(parts),
        }
    }
}

/// Returns up to `limit` parts with numbers above `after`, and whether more follow.
pub(super) async fn list_parts(
    store: &Store,
    id: UploadId,
    after: u16,
    limit: u16,
) -> Result<(Vec<(u16, StampedEntry)>, bool), ClientError> {
    let (root, after) = (id.parts(), id.part(after));
    let after = &after.as_str()[root.as_str().len()..];
    let page = store.list(Query { root: root.as_str(), after, limit: limit.into(), ..Query::default() }).await?;
    let parts = page.files.into_iter().filter_map(|(name, part)| Some((name.parse().ok()?, part)));
    Ok((parts.collect(), page.next.is_some()))
}

/// Deletes the parts of an upload whose record is gone.
pub(super) async fn delete_parts(store: &Store, id: UploadId) -> Result<(), ClientError> {
    let keys: Vec<Key> = stored_parts(store, id).await?.into_iter().map(|(number, _)| id.part(number)).collect();
    store.delete_all(keys).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::{ChecksumScheme, Layout, ObjectLock, StoredHeaders, Tags, UploadRecord, layout_for_parts};

    #[test]
    fn parts_of_whole_mebibytes_have_whole_rows_and_the_same_tolerance() {
        for (default, expected) in [("4+2", "4+2"), ("1+2", "1+2"), ("3+2", "2+2"), ("6+3", "4+3"), ("32+4", "32+4")] {
            let layout = layout_for_parts(default.parse().unwrap());
            assert_eq!((layout.to_string(), (1 << 20) % layout.row_size_bytes()), (expected.to_owned(), 0));
        }
        assert_eq!(layout_for_parts(Layout::DEFAULT), Layout::DEFAULT);
    }

    #[test]
    fn record_round_trips() {
        for checksum in [None, ChecksumScheme::new("CRC32", Some("FULL_OBJECT")).ok()] {
            let lock = checksum.map(|_| ObjectLock { retention: None, legal_hold: Some(true) });
            let headers = StoredHeaders::decode(b"content-type: text/plain");
            let record =
                UploadRecord { headers, tags: Tags::decode(b"a\tb"), checksum, layout: "2+1".parse().unwrap(), lock };
            assert_eq!(UploadRecord::decode(&record.encode().unwrap()), Some(record));
        }
    }
}
