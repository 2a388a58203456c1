use std::collections::HashSet;

use cairn_proto::ids::{BlobId, NodeId, PageId, SegmentId};
use cairn_proto::records::{
    Extent, ExtentPage, Key, PAGES_LIMIT, Segment, StampedEntry, Trim, UserAttributes, VersionId,
};
use cairn_proto::{Refusal, wire};

use crate::state::blob_record::BlobRecord;
use crate::state::failure::{Failure, StateError};
use crate::state::keys;
use crate::state::objects::ObjectVersion;
use crate::state::{State, damaged};

/// Size of the segment records at which a response gets no further extent page. It always has at least one.
const PAGED_SEGMENTS_LIMIT_BYTES: usize = 1 << 20;
/// Upper bound on the encoded size of one chunk of a segment. Also used for the segment's other fields.
const CHUNK_BYTES: usize = 100;

/// The target of a lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LookupTarget {
    /// The blob that a key points at.
    Key(Key),
    /// The blob that a key pointed at, at a log index.
    KeyAt(Key, u64),
    /// A blob by id. A deleted blob is found until it is garbage collected.
    Blob(BlobId),
    /// The blob of an object version.
    Version(Box<ObjectVersion>),
}

impl TryFrom<wire::LookUpRequest> for LookupTarget {
    type Error = Refusal;

    fn try_from(request: wire::LookUpRequest) -> Result<Self, Refusal> {
        match request.target {
            Some(wire::look_up_request::Target::Key(key)) if request.at_index == 0 => Ok(Self::Key(key.try_into()?)),
            Some(wire::look_up_request::Target::Key(key)) => Ok(Self::KeyAt(key.try_into()?, request.at_index)),
            Some(wire::look_up_request::Target::Blob(id)) => Ok(Self::Blob(BlobId::from_wire(&id)?)),
            None => Err(Refusal::invalid("the lookup specifies neither a key nor a blob")),
        }
    }
}

impl LookupTarget {
    /// Returns the `wanted` version of the key, or else the latest one if `with_version` is set. Returns `None` in a
    /// bucket without versioning, where the key is its own null version.
    pub(super) fn object_version(
        &self,
        state: &State<'_>,
        wanted: Option<VersionId>,
        with_version: bool,
    ) -> Result<Option<ObjectVersion>, Failure> {
        let key = match self {
            Self::Key(key) if with_version || wanted.is_some() => key,
            _ if wanted.is_none() => return Ok(None),
            _ => return Err(Refusal::invalid("cannot combine a version id with a blob id or a past state").into()),
        };
        if !matches!(wanted, Some(VersionId::Numbered(_))) && state.versioning_of(key.as_str())?.is_none() {
            return Ok(None);
        }
        Ok(Some(state.find_object_version(key, wanted)?.ok_or_else(|| Refusal::KeyNotFound { key: key.to_string() })?))
    }

    /// Returns whether the key has a public ACL.
    pub(crate) fn is_public(&self, state: &State<'_>) -> Result<bool, StateError> {
        match self {
            Self::Key(key) => state.is_public(key),
            Self::KeyAt(key, index) => state.is_public_at(key, *index),
            Self::Blob(_) => Ok(false),
            Self::Version(version) => Ok(version.is_latest() && state.is_public(&version.key)?),
        }
    }

    /// Returns the extended attributes of the key's entry. A blob has none of its own.
    pub(crate) fn user_attributes(&self, state: &State<'_>) -> Result<UserAttributes, StateError> {
        match self {
            Self::Key(key) => state.user_attributes(key),
            Self::KeyAt(key, index) => state.user_attributes_at(key, *index),
            Self::Blob(_) => Ok(UserAttributes::default()),
            Self::Version(version) => Ok(version.user_attributes.clone()),
        }
    }
}

/// The part of a blob's metadata that a lookup requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LookupScope {
    /// The whole blob, which must not be paged.
    Unpaged,
    /// The blob with its extent pages, except those that the client has.
    PagesExcept(HashSet<PageId>),
    /// The blob without its extent pages.
    NoPages,
}

impl TryFrom<&wire::LookUpRequest> for LookupScope {
    type Error = Refusal;

    fn try_from(request: &wire::LookUpRequest) -> Result<Self, Refusal> {
        if request.known_pages.len() > PAGES_LIMIT {
            let why = format!("too many known pages: {}; the limit is {PAGES_LIMIT}", request.known_pages.len());
            return Err(Refusal::InvalidRequest { why });
        }
        Ok(match (request.reads_pages, request.omits_pages) {
            (false, _) => Self::Unpaged,
            (true, true) => Self::NoPages,
            (true, false) => {
                Self::PagesExcept(request.known_pages.iter().map(|id| PageId::from_wire(id)).collect::<Result<_, _>>()?)
            }
        })
    }
}

/// The result of a lookup.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct LookupResult {
    /// The key's entry. `None` for a lookup by blob id.
    pub entry: Option<StampedEntry>,
    /// The blob. `None` if only the entry was requested.
    pub blob: Option<BlobRecord>,
    /// Some or all of the blob's extent pages.
    pub pages: Vec<ExtentPage>,
    /// The distinct segments that the extents in `blob` and `pages` refer to.
    pub segments: Vec<Segment>,
}

impl LookupResult {
    /// Returns the trim of the segment `id`, if that is one of the blob's segments.
    pub(crate) fn trim_of(&self, state: &State<'_>, id: &[u8]) -> Result<Option<Trim>, Failure> {
        let id = SegmentId::from_wire_opt(id).map_err(Refusal::from)?;
        let Some((blob, id)) = self.blob.as_ref().zip(id) else { return Ok(None) };
        match state.segment(id)? {
            Some(found) if blob.segments(state)?.contains(&id) => Ok(state.trim(&found.record)?),
            _ => Ok(None),
        }
    }

    /// Returns the distinct nodes that store chunks of the segments.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        let chunks = self.segments.iter().flat_map(|segment| &segment.chunks);
        let mut nodes: Vec<NodeId> = chunks.filter_map(|chunk| chunk.place.map(|place| place.node)).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }
}

/// Looks up a key or a blob, reading all records from one consistent view.
pub(crate) fn look_up(
    state: &State<'_>,
    target: &LookupTarget,
    entry_only: bool,
    scope: LookupScope,
) -> Result<LookupResult, Failure> {
    let of_key = |key: &Key, found: Option<StampedEntry>| {
        found.map(|found| (Some(found), found.entry.blob)).ok_or_else(|| Refusal::KeyNotFound { key: key.to_string() })
    };
    let (entry, id) = match target {
        LookupTarget::Key(key) => of_key(key, state.stamped_entry(key)?)?,
        LookupTarget::KeyAt(key, index) => of_key(key, state.entry_at(key, *index)?)?,
        LookupTarget::Blob(id) => (None, *id),
        LookupTarget::Version(version) => of_key(&version.key, version.entry)?,
    };
    let mut result = LookupResult { entry, ..LookupResult::default() };
    if entry_only && entry.is_some() {
        return Ok(result);
    }
    let record = state.blob(id)?.ok_or_else(|| Refusal::BlobNotFound { blob: id.to_string() })?.record;
    match scope {
        LookupScope::Unpaged if record.is_paged() => {
            let why = "the file has holes or more than 64 extents, so its lookup needs `reads_pages`";
            return Err(Refusal::invalid(why.to_owned()).into());
        }
        LookupScope::PagesExcept(known) if record.is_paged() => add_pages(state, &record, known, &mut result)?,
        _ => result.segments = new_segments(state, id, &record.blob.extents, &mut HashSet::new())?,
    }
    Ok(LookupResult { blob: Some(record), ..result })
}

/// Adds the blob's pages that are not `known` to `result`, with their segments, as far as they fit in a response.
fn add_pages(
    state: &State<'_>,
    record: &BlobRecord,
    mut known: HashSet<PageId>,
    result: &mut LookupResult,
) -> Result<(), StateError> {
    let (mut seen, mut bytes) = (HashSet::new(), 0);
    for id in record.pages.iter().filter(|id| known.insert(**id)) {
        let page = state.extent_page(*id)?;
        let segments = new_segments(state, record.blob.id, page.extents(), &mut seen)?;
        bytes += segments.iter().map(estimated_bytes).sum::<usize>();
        if bytes > PAGED_SEGMENTS_LIMIT_BYTES && !result.pages.is_empty() {
            break;
        }
        result.pages.push(page);
        result.segments.extend(segments);
    }
    Ok(())
}

fn estimated_bytes(segment: &Segment) -> usize {
    (segment.chunks.len() + 1) * CHUNK_BYTES + segment.contents.as_ref().map_or(0, |inline| inline.bytes().len())
}

/// Reads the segments of `extents` that are not `seen` yet, in order of first use.
fn new_segments(
    state: &State<'_>,
    blob: BlobId,
    extents: &[Extent],
    seen: &mut HashSet<SegmentId>,
) -> Result<Vec<Segment>, StateError> {
    let read = |extent: &Extent| {
        let missing = || damaged(&keys::blob(blob), &format!("segment {} has no record", extent.segment));
        Ok(state.segment(extent.segment)?.ok_or_else(missing)?.record)
    };
    extents.iter().filter(|extent| !extent.is_hole() && seen.insert(extent.segment)).map(read).collect()
}
