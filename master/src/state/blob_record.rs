//! The stored form of a blob, whose extents are either in its own record or in extent pages.

use cairn_proto::ids::{BlobId, PageId, SegmentId};
use cairn_proto::records::{Blob, BlobState, Extent, ExtentPage, Key};
use cairn_proto::{Refusal, wire};

use crate::state::State;
use crate::state::failure::StateError;

/// The record of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobRecord {
    /// The blob. Its `extents` are empty if it is paged.
    pub blob: Blob,
    /// The blob's extent pages, in order.
    pub pages: Vec<PageId>,
    /// The number of former versions of keys that point at the blob.
    pub versions: u64,
    /// The number of object versions that point at the blob, including a current one.
    pub object_versions: u64,
    /// Earlier blobs with the same contents in other layouts, newest first.
    pub recoded_from: Vec<BlobId>,
    /// The number of the blob's file, or 0 if it is not recorded.
    pub file: u64,
    /// The key that a deleted blob had last, if it was committed under another.
    pub renamed_to: Option<Key>,
    /// Whether the blob was deleted together with its file.
    pub ends_file: bool,
    /// Whether supplied data has replaced some of its extents.
    pub is_supplied: bool,
    /// Whether the blob was saved as an unfinished version, and has not become a former one.
    pub is_unfinished: bool,
}

impl BlobRecord {
    /// Returns the key that a deleted blob had last. For a live blob, returns the key under which it was committed.
    pub fn last_key(&self) -> &Key {
        self.renamed_to.as_ref().unwrap_or(&self.blob.key)
    }

    /// Converts the record for a client, which may have no right to learn the blob's last key.
    pub fn to_response(&self) -> wire::Blob {
        wire::Blob {
            file: 0,
            last_key: String::new(),
            ends_file: false,
            is_supplied: false,
            is_unfinished: false,
            ..self.into()
        }
    }

    /// Returns whether a key or a former version points at the blob. Any other blob awaits garbage collection.
    pub fn is_retained(&self) -> bool {
        self.blob.state == BlobState::Live || self.versions > 0 || self.object_versions > 0
    }

    /// Returns whether an object version points at the blob, but no key. Such data is as important as a file's.
    pub(crate) fn is_noncurrent(&self) -> bool {
        self.blob.state != BlobState::Live && self.object_versions > 0
    }

    /// Returns whether only the history can keep the blob from being collected.
    pub(crate) fn is_expendable(&self) -> bool {
        self.blob.state != BlobState::Live && self.object_versions == 0 && !(self.is_unfinished && self.versions > 0)
    }

    /// Fills in the deletion index of a record that was last written at log index `version`. The command that deletes a
    /// blob cannot know its own index and stores 0; a later write of the record stores the index.
    #[must_use]
    pub fn written_at(mut self, version: u64) -> Self {
        if let BlobState::Deleted { index: index @ 0, .. } = &mut self.blob.state {
            *index = version;
        }
        self
    }

    /// Returns whether the blob is paged.
    pub fn is_paged(&self) -> bool {
        ExtentPage::are_used_by(&self.blob.extents, self.blob.size_bytes)
    }

    /// Returns all extents of the blob.
    pub fn extents(&self, state: &State<'_>) -> Result<Vec<Extent>, StateError> {
        let mut extents = self.blob.extents.clone();
        for id in &self.pages {
            extents.extend_from_slice(state.extent_page(*id)?.extents());
        }
        Ok(extents)
    }

    /// Returns all distinct segments of the blob, in order of their ids.
    pub fn segments(&self, state: &State<'_>) -> Result<Vec<SegmentId>, StateError> {
        Ok(Extent::segments_of(&self.extents(state)?))
    }

    /// Returns each of the blob's pages once. A blob has one use of a page, however often it lists the page.
    pub fn distinct_pages(&self) -> Vec<PageId> {
        let mut pages = self.pages.clone();
        pages.sort_unstable();
        pages.dedup();
        pages
    }
}

impl TryFrom<wire::Blob> for BlobRecord {
    type Error = Refusal;

    fn try_from(blob: wire::Blob) -> Result<Self, Refusal> {
        let pages = blob.pages.iter().map(|id| PageId::from_wire(id)).collect::<Result<_, _>>()?;
        let recoded_from = blob.recoded_from.iter().map(|id| BlobId::from_wire(id)).collect::<Result<_, _>>()?;
        let renamed_to = (!blob.last_key.is_empty()).then(|| Key::try_from(blob.last_key.as_str())).transpose()?;
        let wire::Blob { versions, object_versions, file, ends_file, is_supplied, is_unfinished, .. } = blob;
        Ok(Self {
            blob: blob.try_into()?,
            pages,
            versions,
            object_versions,
            recoded_from,
            file,
            renamed_to,
            ends_file,
            is_supplied,
            is_unfinished,
        })
    }
}

impl From<&BlobRecord> for wire::Blob {
    fn from(record: &BlobRecord) -> Self {
        Self {
            pages: record.pages.iter().map(|id| id.to_wire()).collect(),
            versions: record.versions,
            object_versions: record.object_versions,
            recoded_from: record.recoded_from.iter().map(|id| id.to_wire()).collect(),
            file: record.file,
            last_key: record.renamed_to.as_ref().map_or_default(Key::to_string),
            ends_file: record.ends_file,
            is_supplied: record.is_supplied,
            is_unfinished: record.is_unfinished,
            ..Self::from(&record.blob)
        }
    }
}
