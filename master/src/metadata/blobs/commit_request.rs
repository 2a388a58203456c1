use std::collections::BTreeMap;

use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, PageId, SegmentId};
use cairn_proto::records::{
    AttributeMerge, Attributes, DELIMITER, ETag, EXTENTS_LIMIT, Extent, ExtentPage, Key, LINK_TARGET_LIMIT_BYTES,
    PAGED_EXTENTS_LIMIT, PAGES_LIMIT, Precondition, Segment, StampedEntry, UserAttributes, checked_layout,
};
use cairn_proto::{Refusal, wire};

use super::versions::normalize_commit;
use crate::state::blob_record::BlobRecord;

/// Maximum number of other keys that a commit may require.
const REQUIRED_KEYS_LIMIT: usize = 4;
/// Maximum number of further segments that a commit may seal.
const ALSO_SEALED_LIMIT: usize = 255;

/// A commit request that has passed all checks that need no state.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "the flags of a request are independent")]
pub(crate) struct CommitRequest {
    /// The key to point at the new blob.
    pub key: Key,
    /// The condition that the key must meet.
    pub precondition: Precondition,
    /// The id of the new blob.
    pub blob: BlobId,
    /// The segment ranges that hold the blob's data. Empty if the blob is paged.
    pub extents: Vec<Extent>,
    /// The pages of a paged blob, in order.
    pub pages: Vec<PageId>,
    /// The pages whose extents the request contains. The others must be stored already.
    pub sent_pages: BTreeMap<PageId, ExtentPage>,
    /// The newest segment of each page that the nodes' copy of a commit omits. Used only by adoption.
    pub newest_segments: Vec<SegmentId>,
    /// Whether the extents may refer to trimmed rows. Set only by adoption.
    pub may_lack_rows: bool,
    /// The segment that this commit seals, with its validated layout.
    pub sealed: Option<(Segment, Layout)>,
    /// The other segments of a write that did not fit on one set of nodes.
    pub also_sealed: Vec<(Segment, Layout)>,
    /// The size of the blob.
    pub size_bytes: u64,
    /// The sum of the digests of the blob's rows.
    pub digest: [u8; 32],
    /// The file's attributes.
    pub attributes: Attributes,
    /// The file's new extended attributes. With `None`, an overwritten file keeps its own.
    pub user_attributes: Option<UserAttributes>,
    /// Limits the attributes that the commit changes.
    pub attribute_merge: Option<AttributeMerge>,
    /// The signal that killed the writing process, or 0 if none.
    pub writer_killed_by_signal: u32,
    /// The file number to use if the key is new. 0 selects the blob's serial.
    pub file: u64,
    /// Whether the new blob is an append to the blob that the precondition names.
    pub appends: bool,
    /// Whether the sender's append may replace an object version. Set by the check of its rights.
    pub may_replace_version: bool,
    /// Whether the new blob has the same contents as the blob that the precondition names.
    pub recodes: bool,
    /// Whether the precondition fails if the blob that it names has been recoded.
    pub keeps_recoding: bool,
    /// The blobs that contain the reused segments. Not needed if the key's current blob contains them.
    pub sources: Vec<BlobId>,
    /// The number of the file whose former version the commit restores.
    pub restored_file: Option<u64>,
    /// The ETag of the new contents.
    pub etag: Option<ETag>,
    /// The keys that must exist before the command.
    pub required_keys: Vec<Key>,
    /// The caller for whom a gateway commits.
    pub on_behalf_of: Option<wire::S3Signer>,
    /// The requested lock of the new object version.
    pub lock: wire::ObjectLock,
    /// The identity of a version from a backup.
    pub import: Option<wire::VersionImport>,
}

impl CommitRequest {
    /// Returns a commit to `key` that shares all data with `source`, and has the attributes and the ETag of `entry`.
    pub(super) fn copy_of(
        key: &Key,
        source: BlobRecord,
        entry: &StampedEntry,
        user_attributes: UserAttributes,
    ) -> Self {
        Self {
            key: key.clone(),
            precondition: Precondition::None,
            blob: BlobId::generate(),
            extents: source.blob.extents,
            pages: source.pages,
            sent_pages: BTreeMap::new(),
            may_lack_rows: false,
            newest_segments: Vec::new(),
            sealed: None,
            also_sealed: Vec::new(),
            size_bytes: entry.entry.size_bytes,
            digest: source.blob.digest,
            attributes: entry.entry.attributes,
            attribute_merge: None,
            user_attributes: Some(user_attributes),
            writer_killed_by_signal: source.blob.writer_killed_by_signal,
            file: 0,
            appends: false,
            may_replace_version: false,
            restored_file: None,
            recodes: false,
            keeps_recoding: false,
            sources: vec![source.blob.id],
            etag: entry.etag,
            required_keys: Vec::new(),
            on_behalf_of: None,
            lock: wire::ObjectLock::default(),
            import: None,
        }
    }

    /// Returns false if the commit imports a noncurrent version, and so leaves the key's entry unchanged.
    pub(crate) fn changes_key(&self) -> bool {
        self.import.as_ref().is_none_or(|import| import.is_latest)
    }

    /// Returns all segments that the commit seals.
    pub(super) fn all_sealed(&self) -> impl Iterator<Item = &(Segment, Layout)> {
        self.sealed.iter().chain(&self.also_sealed)
    }

    /// Returns the distinct segments that the extents in the request refer to, in order of their ids.
    pub(crate) fn segments(&self) -> Vec<SegmentId> {
        Extent::segments_of(self.sent_pages.values().flat_map(ExtentPage::extents).chain(&self.extents))
    }

    /// Returns the pages whose extents the request does not contain.
    pub(crate) fn omitted_pages(&self) -> impl Iterator<Item = PageId> {
        self.pages.iter().copied().filter(|id| !self.sent_pages.contains_key(id))
    }

    /// Returns the attribute merge if it applies to `file`.
    pub(super) fn merge_into(&self, file: u64) -> Option<&AttributeMerge> {
        self.attribute_merge.as_ref().filter(|merge| merge.applies_to(file))
    }

    /// Returns whether the new blob is paged.
    pub(crate) fn is_paged(&self) -> bool {
        ExtentPage::are_used_by(&self.extents, self.size_bytes)
    }

    /// Returns the refusal for a missing segment or page. It was usually collected along with the blob that the writer
    /// started from, which means that the key has changed.
    pub(super) fn missing(&self, what: &str) -> Refusal {
        match self.precondition {
            Precondition::Blob(_) | Precondition::None => Refusal::KeyChanged { key: self.key.to_string() },
            Precondition::Absent => Refusal::invalid(format!("{what} does not exist")),
        }
    }
}

/// Turns the import of an unfinished version into a save. Returns false, and changes nothing, for any other request.
pub(super) fn normalize_import(request: &mut wire::CommitBlobRequest) -> bool {
    let is_import = request.imports.take_if(|import| import.is_unfinished).is_some();
    if is_import {
        let condition = Some(wire::precondition::Condition::Blob(request.blob.clone()));
        (request.saves_unfinished, request.precondition) = (true, Some(wire::Precondition { condition }));
    }
    is_import
}

impl TryFrom<wire::CommitBlobRequest> for CommitRequest {
    type Error = Refusal;

    fn try_from(mut request: wire::CommitBlobRequest) -> Result<Self, Refusal> {
        normalize_import(&mut request);
        normalize_commit(&mut request)?;
        let invalid = |why: String| Refusal::InvalidRequest { why };
        for (what, count, limit) in [
            ("extents", request.extents.len(), EXTENTS_LIMIT),
            ("extent pages", request.pages.len(), PAGES_LIMIT),
            ("extents", request.pages.iter().map(|page| page.extents.len()).sum(), PAGED_EXTENTS_LIMIT),
            ("further segments", request.also_sealed.len(), ALSO_SEALED_LIMIT),
            ("parts", request.parts.len(), PAGED_EXTENTS_LIMIT),
            ("required keys", request.required_keys.len(), REQUIRED_KEYS_LIMIT),
        ] {
            if count > limit {
                return Err(invalid(format!("too many {what}: {count}; the limit is {limit}")));
            }
        }
        let extents: Vec<Extent> = request.extents.into_iter().map(Extent::try_from).collect::<Result<_, _>>()?;
        if extents.iter().any(Extent::is_hole) {
            return Err(invalid("a blob with holes must list its extents in pages".to_owned()));
        }
        if !request.pages.is_empty() && (!extents.is_empty() || request.size_bytes == 0) {
            return Err(invalid("a blob with extent pages must have a size and no other extents".to_owned()));
        }
        let pages = request.pages.iter().map(|page| PageId::from_wire(&page.id)).collect::<Result<_, _>>()?;
        let newest_segments = request.pages.iter().map(|page| SegmentId::from_wire_opt(&page.newest_segment));
        let newest_segments = newest_segments.filter_map(Result::transpose).collect::<Result<_, _>>()?;
        let sent_pages = request.pages.into_iter().filter(|page| !page.extents.is_empty()).map(ExtentPage::try_from);
        let sent_pages = sent_pages.map(|page| page.map(|page| (page.id(), page))).collect::<Result<_, _>>()?;
        let mut sources: Vec<BlobId> =
            request.parts.iter().map(|id| BlobId::from_wire(id)).collect::<Result<_, _>>()?;
        sources.extend(BlobId::from_wire_opt(&request.source)?);
        let digest = <[u8; 32]>::try_from(request.digest.as_ref())
            .map_err(|_| invalid(format!("invalid digest length {}: expected 32 bytes", request.digest.len())))?;
        let attributes = request.attributes.ok_or_else(|| invalid("attributes are missing".to_owned()))?;
        let attributes = Attributes::try_from(attributes)?;
        if attributes.is_symlink() && !(1..=LINK_TARGET_LIMIT_BYTES as u64).contains(&request.size_bytes) {
            return Err(invalid(format!("the target of a link must have 1 to {LINK_TARGET_LIMIT_BYTES} bytes")));
        }
        if attributes.kind().is_special() && (request.size_bytes > 0 || request.key.ends_with(DELIMITER)) {
            return Err(invalid("a FIFO or socket must be empty, and its key must not end in a slash".to_owned()));
        }
        let with_layout = |segment: wire::Segment| {
            let segment = Segment::try_from(segment)?;
            let layout = checked_layout(&segment.layout)?;
            Ok::<_, Refusal>((segment, layout))
        };
        let precondition = request.precondition.try_into()?;
        if request.recodes && !matches!(precondition, Precondition::Blob(_)) {
            return Err(invalid("a commit that recodes a blob must name it in the precondition".to_owned()));
        }
        Ok(Self {
            key: request.key.try_into()?,
            precondition,
            blob: BlobId::from_wire(&request.blob)?,
            extents,
            pages,
            sent_pages,
            may_lack_rows: false,
            newest_segments,
            sealed: request.sealed.map(with_layout).transpose()?,
            also_sealed: request.also_sealed.into_iter().map(with_layout).collect::<Result<_, _>>()?,
            size_bytes: request.size_bytes,
            digest,
            attributes,
            user_attributes: request.user_attributes.map(UserAttributes::try_from).transpose()?,
            attribute_merge: request.attribute_merge.map(AttributeMerge::try_from).transpose()?,
            writer_killed_by_signal: request.writer_killed_by_signal,
            file: request.file,
            appends: request.appends,
            may_replace_version: false,
            restored_file: None,
            recodes: request.recodes,
            keeps_recoding: request.keeps_recoding,
            sources,
            etag: request.etag.map(ETag::try_from).transpose()?,
            required_keys: request.required_keys.into_iter().map(Key::try_from).collect::<Result<_, _>>()?,
            on_behalf_of: request.on_behalf_of,
            lock: request.lock.unwrap_or_default(),
            import: request.imports,
        })
    }
}
