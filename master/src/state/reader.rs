//! Typed, validated reads of records from a view of the replicated state.

use bytes::{BufMut, Bytes, BytesMut};
use cairn_proto::ids::{BlobId, ClusterId, NodeId, PageId, SegmentId, SessionId};
use cairn_proto::records::{
    ExtentPage, Key, KeyEntry, Node, Precondition, Segment, StampedEntry, UserAttributes, VersionedPoint,
};
use cairn_proto::{Refusal, wire};
use prost::Message;

use crate::state::blob_record::BlobRecord;
use crate::state::failure::{DamagedRecord, StateError};
use crate::state::keys;
use crate::state::records::{DeletedRecord, NumberRecord, PageRecord, SessionRecord, SlotRecord};
use crate::state::settings_record::ClusterSettings;
use crate::store::{CLUSTER_KEY, LEASE_KEY, RECORD_FORMAT, View, decode_cluster};

/// A record with its version.
#[derive(Debug, Clone, PartialEq)]
pub struct Stored<T> {
    /// The log index of the command that last wrote the record.
    pub version: u64,
    /// The record's contents.
    pub record: T,
}

/// Encodes `message` as a stored value: the format version byte, then the protobuf encoding.
pub(crate) fn encode(message: &impl Message) -> Bytes {
    let mut value = BytesMut::with_capacity(1 + message.encoded_len());
    value.put_u8(RECORD_FORMAT);
    value.put_slice(&message.encode_to_vec());
    value.freeze()
}

/// Decodes a stored value. `key` is used only in the error.
pub(crate) fn decode<M: Message + Default>(key: &[u8], value: &[u8]) -> Result<M, DamagedRecord> {
    match value.split_first() {
        Some((&RECORD_FORMAT, message)) => M::decode(message).map_err(|error| damaged(key, &error)),
        Some((version, _)) => Err(damaged(key, &format!("unsupported record format version {version}"))),
        None => Err(damaged(key, &"empty value")),
    }
}

/// Extracts the user's key from the store key `at` of a key entry.
pub(crate) fn decode_key(at: &[u8]) -> Result<&str, DamagedRecord> {
    let text = at.strip_prefix(keys::KEYS).and_then(|text| std::str::from_utf8(text).ok());
    text.filter(|text| Key::check(text).is_ok()).ok_or_else(|| damaged(at, &"the record's key is not a valid file key"))
}

/// Builds the error for a damaged record at `key`.
pub(crate) fn damaged(key: &[u8], why: &impl ToString) -> DamagedRecord {
    DamagedRecord { key: key.escape_ascii().to_string(), why: why.to_string() }
}

fn decode_validated<W, T>(key: &[u8], value: &[u8]) -> Result<T, DamagedRecord>
where
    W: Message + Default,
    T: TryFrom<W, Error = Refusal>,
{
    T::try_from(decode::<W>(key, value)?).map_err(|refusal| damaged(key, &refusal))
}

/// A typed reader for one view of the replicated state.
#[derive(Clone, Copy)]
pub struct State<'a>(pub &'a dyn View);

impl State<'_> {
    /// Reads and decodes the message at `key`.
    pub fn message<M: Message + Default>(&self, key: &[u8]) -> Result<Option<Stored<M>>, StateError> {
        let Some(found) = self.0.get(key)? else { return Ok(None) };
        Ok(Some(Stored { version: found.version, record: decode(key, &found.value)? }))
    }

    fn record<W, T>(&self, key: &[u8]) -> Result<Option<Stored<T>>, StateError>
    where
        W: Message + Default,
        T: TryFrom<W, Error = Refusal>,
    {
        let Some(found) = self.0.get(key)? else { return Ok(None) };
        Ok(Some(Stored { version: found.version, record: decode_validated::<W, T>(key, &found.value)? }))
    }

    /// Returns the entry of a key.
    pub fn entry(&self, key: &Key) -> Result<Option<Stored<KeyEntry>>, StateError> {
        self.record::<wire::KeyEntry, _>(&keys::key(key))
    }

    /// Returns the entry of a key with its change time.
    pub fn stamped_entry(&self, key: &Key) -> Result<Option<StampedEntry>, StateError> {
        Ok(self.record::<wire::KeyEntry, _>(&keys::key(key))?.map(|found| found.record))
    }

    /// Returns a blob, with the deletion index of a deleted blob filled in.
    pub fn blob(&self, id: BlobId) -> Result<Option<Stored<BlobRecord>>, StateError> {
        let found = self.record::<wire::Blob, BlobRecord>(&keys::blob(id))?;
        Ok(found.map(|Stored { version, record }| Stored { version, record: record.written_at(version) }))
    }

    /// Returns `precondition` with the blob of `entry` in place of a blob from which that blob was recoded. Both have
    /// the same contents, so a writer that started from the old one loses no change.
    pub fn through_recoding(
        &self,
        precondition: Precondition,
        entry: Option<&KeyEntry>,
    ) -> Result<Precondition, StateError> {
        let (Precondition::Blob(named), Some(entry)) = (precondition, entry) else { return Ok(precondition) };
        let is_recoded = named != entry.blob
            && self.blob(entry.blob)?.is_some_and(|found| found.record.recoded_from.contains(&named));
        Ok(if is_recoded { Precondition::Blob(entry.blob) } else { precondition })
    }

    /// Returns a sealed segment.
    pub fn segment(&self, id: SegmentId) -> Result<Option<Stored<Segment>>, StateError> {
        self.record::<wire::Segment, _>(&keys::segment(id))
    }

    /// Returns the use count and the summary of an extent page.
    pub fn page_record(&self, id: PageId) -> Result<Option<PageRecord>, StateError> {
        Ok(self.message(&keys::page(id))?.map(|found| found.record))
    }

    /// Returns an extent page that another record refers to, so that its absence is an error.
    pub fn extent_page(&self, id: PageId) -> Result<ExtentPage, StateError> {
        let key = keys::page_extents(id);
        let found = self.record::<wire::ExtentPage, ExtentPage>(&key)?.filter(|found| found.record.id() == id);
        Ok(found.ok_or_else(|| damaged(&key, &format!("extent page {id} is missing")))?.record)
    }

    /// Returns the number of extent pages that refer to a segment.
    pub fn page_uses(&self, id: SegmentId) -> Result<u64, StateError> {
        Ok(self.number(&keys::page_uses(id))?.map_or(0, |found| found.record))
    }

    /// Returns the record of a node.
    pub fn node(&self, id: NodeId) -> Result<Option<Stored<Node>>, StateError> {
        self.record::<wire::NodeInfo, _>(&keys::node(id))
    }

    /// Returns the stored response in the slot that request `sequence` maps to.
    pub fn slot(&self, client: SessionId, sequence: u64) -> Result<Option<Stored<SlotRecord>>, StateError> {
        self.message(&keys::slot(client, sequence))
    }

    /// Returns the cluster id, or `None` if it is not assigned yet.
    pub fn cluster(&self) -> Result<Option<ClusterId>, StateError> {
        let Some(found) = self.0.get(CLUSTER_KEY)? else { return Ok(None) };
        Ok(Some(decode_cluster(&found.value).map_err(|error| damaged(CLUSTER_KEY, &error))?))
    }

    /// Returns the current or most recent leader lease.
    pub fn lease(&self) -> Result<Option<wire::LeaderLease>, StateError> {
        Ok(self.message(LEASE_KEY)?.map(|found| found.record))
    }

    /// Returns the cluster settings. The record is written before the first request is served, so its absence is an
    /// error.
    pub fn cluster_settings(&self) -> Result<ClusterSettings, StateError> {
        let found = self.record::<wire::ClusterSettings, _>(keys::SETTINGS)?;
        Ok(found.ok_or_else(|| damaged(keys::SETTINGS, &"the record is missing"))?.record)
    }

    /// Returns true if the setting `encryption` is `required`.
    pub(crate) fn requires_encryption(&self) -> Result<bool, StateError> {
        let settings = self.message::<wire::ClusterSettings>(keys::SETTINGS)?;
        Ok(settings.is_some_and(|found| found.record.requires_encryption()))
    }

    /// Reads the counter at `key`.
    pub fn number(&self, key: &[u8]) -> Result<Option<Stored<u64>>, StateError> {
        let found = self.message::<NumberRecord>(key)?;
        Ok(found.map(|Stored { version, record }| Stored { version, record: record.value }))
    }

    /// Returns the log index of the last write to `key`, or `None` if the key is absent.
    pub fn version(&self, key: &[u8]) -> Result<Option<u64>, StateError> {
        Ok(self.0.get(key)?.map(|found| found.version))
    }

    /// Returns whether a record exists at `key`.
    pub fn exists(&self, key: &[u8]) -> Result<bool, StateError> {
        Ok(self.version(key)?.is_some())
    }

    /// Returns up to `limit` records under `prefix`, starting at key `start`.
    pub fn page(&self, prefix: &[u8], start: &[u8], limit: usize) -> Result<Vec<(Bytes, Stored<Bytes>)>, StateError> {
        let found = self.0.scan(start.max(prefix), &keys::end_of(prefix), limit)?;
        Ok(found.into_iter().map(|(key, at)| (key, Stored { version: at.version, record: at.value })).collect())
    }

    /// Returns all session records.
    pub fn sessions(&self) -> Result<Vec<(SessionId, SessionRecord)>, StateError> {
        let mut sessions = Vec::new();
        self.each(keys::SESSIONS, |key, found| {
            let id = keys::parse_number(keys::SESSIONS, key)
                .ok_or_else(|| damaged(key, &"the record's key has no valid session id"))?;
            sessions.push((SessionId(id), decode(key, &found.record)?));
            Ok(())
        })?;
        Ok(sessions)
    }

    /// Returns all node records.
    pub fn nodes(&self) -> Result<Vec<Stored<Node>>, StateError> {
        let mut nodes = Vec::new();
        self.each(keys::NODES, |key, found| {
            let record = decode_validated::<wire::NodeInfo, Node>(key, &found.record)?;
            nodes.push(Stored { version: found.version, record });
            Ok(())
        })?;
        Ok(nodes)
    }

    /// Calls `visit` for each record under `prefix`, reading one page at a time.
    pub fn each(
        &self,
        prefix: &[u8],
        mut visit: impl FnMut(&[u8], &Stored<Bytes>) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        const PAGE: usize = 1024;
        let mut start = Bytes::copy_from_slice(prefix);
        loop {
            let page = self.page(prefix, &start, PAGE)?;
            for (key, found) in &page {
                visit(key, found)?;
            }
            match page.last() {
                Some((last, _)) if page.len() == PAGE => start = keys::successor(last),
                _ => return Ok(()),
            }
        }
    }
}

/// Decodes and validates a segment record.
pub(crate) fn decode_segment(key: &[u8], value: &[u8]) -> Result<Segment, DamagedRecord> {
    decode_validated::<wire::Segment, _>(key, value)
}

/// Decodes and validates a blob record.
pub(crate) fn decode_blob(key: &[u8], value: &[u8]) -> Result<BlobRecord, DamagedRecord> {
    decode_validated::<wire::Blob, _>(key, value)
}

/// Decodes a key entry without its extended attributes, because listings and watches do not need the read right.
pub(crate) fn decode_entry(key: &[u8], value: &[u8]) -> Result<wire::KeyEntry, DamagedRecord> {
    Ok(wire::KeyEntry { user_attributes: Bytes::new(), ..decode(key, value)? })
}

/// Decodes and validates a key entry.
pub(crate) fn decode_stamped_entry(key: &[u8], value: &[u8]) -> Result<StampedEntry, DamagedRecord> {
    decode_validated::<wire::KeyEntry, _>(key, value)
}

/// Decodes the blob ids in a deletion record.
pub(crate) fn decode_deleted(key: &[u8], value: &[u8]) -> Result<Vec<BlobId>, DamagedRecord> {
    let DeletedRecord { blob, blobs } = decode(key, value)?;
    let ids = if blobs.is_empty() { vec![blob] } else { blobs };
    ids.iter().map(|id| BlobId::from_wire(id)).collect::<Result<_, _>>().map_err(|error| damaged(key, &error))
}

impl State<'_> {
    /// Returns the extended attributes of `key`, or none if it does not exist.
    pub(crate) fn user_attributes(&self, key: &Key) -> Result<UserAttributes, StateError> {
        self.user_attributes_at(key, u64::MAX)
    }

    /// Returns the extended attributes of the entry that [`State::entry_at`] finds.
    pub(crate) fn user_attributes_at(&self, key: &Key, index: u64) -> Result<UserAttributes, StateError> {
        if let Some(point) = VersionedPoint::of_index(index) {
            return Ok(self.object_at(key, point)?.version.map_or_default(|found| found.user_attributes));
        }
        let at = keys::key(key);
        match self.entry_current_at(&at, index)? {
            Some(current) => {
                Ok(UserAttributes::take_from(&mut decode(&at, &current)?).map_err(|error| damaged(&at, &error))?)
            }
            None => Ok(self.version_at(key.as_str(), index)?.map_or_default(|found| found.user_attributes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{decode, encode};
    use crate::state::records::NumberRecord;

    #[test]
    fn a_record_carries_its_format_version() {
        let value = encode(&NumberRecord { value: 300 });
        assert_eq!(value[0], 1);
        assert_eq!(decode::<NumberRecord>(b"serial", &value).unwrap().value, 300);
    }

    #[test]
    fn a_record_of_another_format_is_refused() {
        let error = decode::<NumberRecord>(b"serial", &[2, 8, 1]).unwrap_err();
        assert!(error.to_string().contains("serial") && error.to_string().contains("version 2"), "{error}");
        assert!(decode::<NumberRecord>(b"serial", &[]).is_err());
        assert!(decode::<NumberRecord>(b"serial", &[1, 0xff]).is_err());
    }
}
