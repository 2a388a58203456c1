use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{Attributes, EXTENTS_LIMIT, Extent, Key, Precondition, Segment, checked_layout};
use cairn_proto::{Refusal, wire};

/// A commit request that has passed all checks that need no state.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CommitRequest {
    /// The key to point at the new blob.
    pub key: Key,
    /// The condition that the key must meet.
    pub precondition: Precondition,
    /// The id of the new blob.
    pub blob: BlobId,
    /// The segment ranges that hold the blob's data.
    pub extents: Vec<Extent>,
    /// The segment that this commit seals, with its validated layout.
    pub sealed: Option<(Segment, Layout)>,
    /// The size of the blob.
    pub size_bytes: u64,
    /// The sum of the digests of the blob's rows.
    pub digest: [u8; 32],
    /// The file's attributes.
    pub attributes: Attributes,
    /// The signal that killed the writing process, or 0 if none.
    pub writer_killed_by_signal: u32,
    /// The file number to use if the key is new. 0 selects the blob's serial.
    pub file: u64,
    /// Whether the new blob is an append to the blob that the precondition names.
    pub appends: bool,
    /// The blob that contains the reused segments. Not needed if the key's current blob contains them.
    pub source: Option<BlobId>,
}

impl CommitRequest {
    /// Returns the distinct segments that the extents refer to.
    pub(crate) fn segments(&self) -> Vec<SegmentId> {
        let mut ids: Vec<SegmentId> = self.extents.iter().map(|extent| extent.segment).collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }
}

impl TryFrom<wire::CommitBlobRequest> for CommitRequest {
    type Error = Refusal;

    fn try_from(request: wire::CommitBlobRequest) -> Result<Self, Refusal> {
        let invalid = |why: String| Refusal::InvalidRequest { why };
        if request.extents.len() > EXTENTS_LIMIT {
            return Err(invalid(format!("too many extents: {}; the limit is {EXTENTS_LIMIT}", request.extents.len())));
        }
        let digest = <[u8; 32]>::try_from(request.digest.as_ref())
            .map_err(|_| invalid(format!("invalid digest length {}: expected 32 bytes", request.digest.len())))?;
        let attributes = request.attributes.ok_or_else(|| invalid("attributes are missing".to_owned()))?;
        let sealed = match request.sealed {
            Some(segment) => {
                let segment = Segment::try_from(segment)?;
                let layout = checked_layout(&segment.layout)?;
                Some((segment, layout))
            }
            None => None,
        };
        Ok(Self {
            key: request.key.try_into()?,
            precondition: request.precondition.try_into()?,
            blob: BlobId::from_wire(&request.blob)?,
            extents: request.extents.into_iter().map(Extent::try_from).collect::<Result<_, _>>()?,
            sealed,
            size_bytes: request.size_bytes,
            digest,
            attributes: attributes.try_into()?,
            writer_killed_by_signal: request.writer_killed_by_signal,
            file: request.file,
            appends: request.appends,
            source: BlobId::from_wire_opt(&request.source)?,
        })
    }
}
