//! Validated metadata records with typed ids, shared by clients and servers. Their wire form is in [`crate::wire`].

mod attribute_mask;
mod blob;
mod bucket;
mod change_time;
mod directory;
mod etag;
mod extent_page;
mod file_kind;
mod key;
mod key_change;
mod key_sample;
mod listed_name;
mod lock_set;
mod node;
mod pattern;
mod pool;
mod precondition;
mod public_block;
mod queue;
mod quota;
mod segment;
mod snapshot_name;
mod snapshot_retention;
mod stamped_entry;
mod trim;
mod upload_key;
mod user_attributes;
mod versioned_point;
mod versioning;

pub use attribute_mask::{AttributeMask, AttributeMerge};
pub use blob::{Blob, BlobState, EXTENTS_LIMIT, Extent};
pub use bucket::{BUCKET_SETTING_LIMIT_BYTES, EXPIRED_KEYS_LIMIT, bucket_of};
pub use change_time::ChangeTime;
pub use directory::{DELIMITER, DIRECTORY_RENAME_LIMIT, DIRECTORY_TOUCHES_LIMIT};
pub use etag::ETag;
pub use extent_page::{
    ExtentPage, HOLES_LIMIT_BYTES, PAGE_EXTENTS_LIMIT, PAGED_EXTENTS_LIMIT, PAGES_LIMIT, open_id_of_paged_blob,
};
pub use file_kind::FileKind;
pub use key::{
    Attributes, CLOSED_MODE, DEFAULT_OWNER, InvalidKey, KEY_LIMIT_BYTES, Key, KeyEntry, LINK_TARGET_LIMIT_BYTES,
    OPEN_BITS, SHARED_BITS, common_directory, escape_pattern, literal_start, parent_markers, prefix_pattern,
};
pub use key_change::{KeyChange, KeyEvent};
#[doc(hidden)]
pub use listed_name::{ListedName, NamePacker};
pub use lock_set::LockSet;
pub use node::{NODE_LIST_LIMIT, NODE_TEXT_LIMIT_BYTES, Node};
#[doc(hidden)]
pub use pattern::{InvalidPattern, Pattern};
pub use pool::{InvalidPool, PLACEMENT_RULES_LIMIT, POOLS_LIMIT, Pool};
#[doc(hidden)]
pub use pool::{SUPPLIED_KEY_PREFIX, crossed_border};
pub use precondition::Precondition;
#[doc(hidden)]
pub use public_block::{PublicBlock, disables_acls};
#[doc(hidden)]
pub use queue::{NotificationRule, QUEUE_BATCH_LIMIT, QUEUE_DELAY_LIMIT, QUEUES_PER_KEY_LIMIT, check_queue_name};
pub use quota::{Usage, saturated};
pub use segment::{Chunk, ChunkPlace, INLINE_DATA_LIMIT_BYTES, InlineData, Segment, checked_layout, wire_layout};
pub use snapshot_name::check_snapshot_name;
pub use snapshot_retention::{check_lock_period, check_snapshot_prefix};
pub use stamped_entry::StampedEntry;
pub use trim::{RowSet, Trim};
pub use upload_key::UploadKey;
pub use user_attributes::{
    USER_ATTRIBUTE_NAME_LIMIT_BYTES, USER_ATTRIBUTE_PREFIX, USER_ATTRIBUTES_LIMIT_BYTES, UserAttributeChange,
    UserAttributeFault, UserAttributeName, UserAttributes,
};
#[doc(hidden)]
pub use versioned_point::VersionedPoint;
#[doc(hidden)]
pub use versioning::{
    DefaultRetention, LockSetting, OBJECT_DELETIONS_LIMIT, RetentionPeriod, VersionId, VersioningMode,
};

use crate::Refusal;

/// Returns the error for a missing required field.
pub(crate) fn missing(field: &str) -> Refusal {
    Refusal::invalid(format!("missing field: {field}"))
}

/// Converts a digest field to an array. Fails unless it has exactly 32 bytes.
pub(crate) fn digest(field: &str, bytes: &[u8]) -> Result<[u8; 32], Refusal> {
    bytes.try_into().map_err(|_| Refusal::invalid(format!("{field} must be 32 bytes long, got {}", bytes.len())))
}
