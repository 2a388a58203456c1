//! A client that lost the response to a put sends it again. Where the object may not be replaced, that put succeeds
//! without a change if the object already has its bytes and metadata.

use std::ops::RangeInclusive;
use std::sync::Arc;

use cairn_client::{FoundBlob, Key, VersionLookup};
use cairn_proto::records::VersionId;
use cairn_proto::security::Right;
use cairn_proto::wire::ObjectLock;
use s3s::{S3Error, S3Result};

use super::caller::Caller;
use super::shared::Store;
use super::upload::RequestBody;
use super::write_plan::is_refused_replacement;
use crate::error::to_s3;
use crate::model::body_check::Hashes;
use crate::model::conditions::WriteCondition;
use crate::model::lock::covers;
use crate::model::properties::Properties;
use crate::model::version::Versioned;

/// Compares a refused put with the stored object.
pub(crate) struct RepetitionCheck<'a> {
    store: &'a Store,
    caller: &'a Caller,
    key: &'a Key,
    sizes: RangeInclusive<u64>,
    may_repeat: bool,
}

impl<'a> RepetitionCheck<'a> {
    /// Prepares `body` for the comparison, if the put could need it.
    pub(crate) fn new(
        store: &'a Store,
        caller: &'a Caller,
        key: &'a Key,
        condition: &WriteCondition,
        body: &mut RequestBody,
    ) -> Self {
        let may = |right| caller.may(right, key.as_str());
        // Success confirms a guess of the contents, so the caller must be allowed to see the ETag.
        let may_repeat = *condition == WriteCondition::None
            && (may(Right::Read) || may(Right::List))
            && (!may(Right::Delete) || caller.was_write_once());
        if may_repeat {
            body.allow_repetition();
        }
        Self { store, caller, key, sizes: body.sizes(), may_repeat }
    }

    /// Returns whether the body of a put that failed with `refusal` is worth receiving.
    pub(crate) async fn needs_body(&self, refusal: &S3Error) -> S3Result<bool> {
        Ok(self.find(refusal).await?.is_some_and(|(stored, _)| self.sizes.contains(&stored.blob().size_bytes)))
    }

    /// Returns the version of the stored object if the put repeats it. Otherwise fails with `refusal`.
    pub(crate) async fn confirm(
        &self,
        refusal: S3Error,
        hashes: &Hashes,
        properties: &Properties,
        is_public: bool,
        lock: Option<ObjectLock>,
    ) -> S3Result<Option<VersionId>> {
        let Some((stored, version)) = self.find(&refusal).await? else { return Err(refusal) };
        let has_same_metadata = stored.stamped_entry().etag == Some(hashes.etag)
            && stored.is_public() == is_public
            && covers(version.and_then(|version| version.lock), lock)
            && Properties::decode(stored.user_attributes()) == *properties;
        if !has_same_metadata || Some(self.fingerprint(&stored).await?) != hashes.fingerprint {
            return Err(refusal);
        }
        self.caller.revalidate(&self.store.client).await?;
        Ok(version.map(|version| version.id()))
    }

    async fn find(&self, refusal: &S3Error) -> S3Result<Option<Versioned<Arc<FoundBlob>>>> {
        if !self.may_repeat || !is_refused_replacement(refusal) {
            return Ok(None);
        }
        Ok(match self.store.client.look_up_object_version(self.key, None).await.map_err(to_s3)? {
            VersionLookup::Found(stored, version) => Some((Arc::new(stored), version)),
            VersionLookup::DeleteMarker(_) | VersionLookup::Missing => None,
        })
    }

    /// Reads the whole object, so that a put never succeeds on lost data.
    async fn fingerprint(&self, stored: &Arc<FoundBlob>) -> S3Result<blake3::Hash> {
        let (reader, mut hasher) = (self.store.client.reader(Arc::clone(stored)), blake3::Hasher::new());
        let mut rows = reader.verified_rows();
        while let Some(row) = rows.next().await.map_err(to_s3)? {
            hasher.update(&row);
            // Cached rows are read without waiting, which would keep other requests off this thread.
            tokio::task::yield_now().await;
        }
        Ok(hasher.finalize())
    }
}
