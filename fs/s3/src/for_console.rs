//! The parts of the gateway that the crate `cairn-console` uses, so that both store buckets and uploads alike.

use std::time::SystemTime;

use cairn_client::{Attributes, ETag, FoundBlob, Key, Layout, OffsetDigests, UserAttributes};
use cairn_codec::Digest;
use cairn_proto::records::StampedEntry;
use cairn_proto::wire::{BucketSetting, BucketSettingKind};
use http::HeaderValue;
#[doc(hidden)]
pub use s3s::Body;
#[doc(hidden)]
pub use s3s::path::check_bucket_name;
use serde_json::json;

#[doc(hidden)]
pub use crate::daemon::console::{ConsoleHandler, ConsoleHost, ConsolePlan, ConsoleSettings};
use crate::model::names::{self, UploadId};
use crate::model::properties::Properties;
use crate::model::{object, policy};
use crate::uploads::part_record::PartRecord;
use crate::uploads::upload;

/// The highest part number.
#[doc(hidden)]
pub const PARTS_LIMIT: u16 = names::PARTS_LIMIT;

/// Returns the id for a new upload.
#[doc(hidden)]
pub fn new_upload_id() -> String {
    UploadId::generate().to_string()
}

/// Returns the attributes of a file or a directory that is written under `key` at `now`.
#[doc(hidden)]
pub fn new_attributes(key: &Key, now: SystemTime) -> Attributes {
    object::new_attributes(key, now)
}

/// Returns the ETag of the file that the upload `id` creates. It has the form of a file without an MD5.
#[doc(hidden)]
pub fn upload_etag(id: &str) -> Option<ETag> {
    format!("{id}-1").parse().ok()
}

/// Returns the extended attributes of an uploaded file, which apply only with an ETag. Returns `None` if those of the
/// `replaced` file leave no room.
#[doc(hidden)]
pub fn upload_attributes(
    content_type: Option<HeaderValue>,
    replaced: Option<&(StampedEntry, UserAttributes)>,
) -> Option<UserAttributes> {
    let old = replaced.map_or_default(|(file, attributes)| object::properties_of(file, attributes));
    let new =
        Properties { headers: old.headers.for_new_contents(content_type), tags: old.tags, ..Properties::default() };
    new.encode_into(replaced.map_or(&UserAttributes::default(), |(_, attributes)| attributes)).ok()
}

/// Returns the layout in which parts of whole mebibytes can be joined.
#[doc(hidden)]
pub fn layout_for_parts(default: Layout) -> Layout {
    upload::layout_for_parts(default)
}

/// Returns the extended attributes of a part with `digests`, which must include offset 0.
#[doc(hidden)]
pub fn part_attributes(digests: OffsetDigests) -> UserAttributes {
    PartRecord { checksum: None, digests }.encode().expect("a few digests fit in the attributes")
}

/// Returns the digest of `part` at `offset`, if its attributes record it.
#[doc(hidden)]
pub fn part_digest(part: &FoundBlob, offset: u64, layout: &Layout) -> Option<Digest> {
    PartRecord::decode(part.user_attributes()).digest_at(offset, part, layout)
}

/// Returns the policy that lets everyone read the objects of a bucket. Its name must have passed
/// [`check_bucket_name`].
#[doc(hidden)]
pub fn public_read_policy(marker: &Key) -> BucketSetting {
    let resource = format!("arn:aws:s3:::{marker}*");
    let statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource});
    let document = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
    let grants = policy::public_grants(&document, marker.as_str()).expect("a bucket's name has no wildcard");
    BucketSetting { grants, ..BucketSetting::new(BucketSettingKind::Policy, document) }
}
