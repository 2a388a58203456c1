//! Saves the object versions in the scope, and the settings of their buckets.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::pin::pin;

use cairn_client::{Client, ClientError, FoundBlob, VersionLookup};
use cairn_proto::records::{Key, LockSetting, VersioningMode, bucket_of};
use cairn_proto::wire::{BucketSetting, ListObjectVersionsRequest};
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::copier::{CONCURRENT_FILES, Copier, LIST_PAGE_SIZE, unsaved};
use super::version_join::{JoinInput, Joined, VersionJoin};
use crate::list::format::{Record, Unsaved};
use crate::list::saved_setting::SavedSetting;
use crate::list::saved_version::{SavedBucket, SavedVersion};
use crate::scope::Scope;
use crate::sorter::Sorter;

pub(super) struct VersionSaver<'a> {
    copier: &'a Copier<'a>,
    inputs: Sorter<(String, JoinInput)>,
    /// The buckets that may have versioning, by marker.
    buckets: BTreeMap<String, BucketContents>,
    has_all_files: bool,
}

/// The strongest feature that the listing has found in a bucket.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum BucketContents {
    #[default]
    Files,
    Versions,
    Locks,
}

impl<'a> VersionSaver<'a> {
    pub(super) fn new(copier: &'a Copier<'a>) -> Self {
        let buckets = bucket_of(copier.scope.start()).map(|marker| (marker.to_owned(), BucketContents::Files));
        let (inputs, buckets) = (Sorter::new(), buckets.into_iter().collect());
        Self { copier, inputs, buckets, has_all_files: true }
    }

    /// Lists the versions. The state of the files must be fixed by now; otherwise an object without a version record
    /// could be overwritten, and be neither listed nor saved as a file.
    pub(super) async fn list(&mut self) -> Result<(), Failure> {
        let mut request = ListObjectVersionsRequest {
            prefix: self.copier.scope.start().to_owned(),
            is_exact: matches!(self.copier.scope, Scope::Key(_)),
            only_recorded: true,
            limit: LIST_PAGE_SIZE,
            ..ListObjectVersionsRequest::default()
        };
        loop {
            let page = self.copier.client.list_object_versions(request.clone()).await?;
            for listed in page.versions {
                let version = SavedVersion::of(&listed.version);
                let contents = if version.lock().is_some() { BucketContents::Locks } else { BucketContents::Versions };
                self.note_bucket(listed.key.as_str(), contents);
                let blob = listed.entry.map(|stamped| stamped.entry.blob.to_string());
                self.inputs.push((listed.key.to_string(), JoinInput::Listed(Reverse(version), blob)))?;
            }
            request.start_after = page.continue_after;
            if request.start_after.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn note_bucket(&mut self, key: &str, contents: BucketContents) {
        if let Some(marker) = bucket_of(key) {
            let known = self.buckets.entry(marker.to_owned()).or_default();
            *known = contents.max(*known);
        }
    }

    fn may_have_versions(&self, key: &str) -> bool {
        let has_versions = |marker: &str| self.buckets.get(marker) > Some(&BucketContents::Files);
        bucket_of(key).is_some_and(|marker| marker != key && has_versions(marker))
    }

    /// Keeps the record of a file until [`Self::finish`] if its key may have versions. Returns any other record.
    pub(super) fn intercept(&mut self, mut record: Record) -> Result<Option<Record>, Failure> {
        match record {
            Record::File(file) if self.may_have_versions(&file.key) => {
                let bytes = file.user_attribute_bytes();
                self.inputs.push_large((file.key.clone(), JoinInput::File(Box::new(file))), bytes)?;
                return Ok(None);
            }
            Record::File(ref mut file) if file.bucket_settings.iter().any(SavedSetting::concerns_versions) => {
                file.bucket_settings.retain(|setting| !setting.concerns_versions());
                self.note_bucket(&file.key, BucketContents::Files);
            }
            Record::Unsaved(Unsaved { key: Some(ref key), .. }) => {
                self.inputs.push((key.clone(), JoinInput::UnsavedFile))?;
            }
            Record::Unsaved(_) => self.has_all_files = false,
            _ => {}
        }
        Ok(Some(record))
    }

    /// Passes the buckets, the intercepted files and all other versions to `record`, newest first for each key.
    pub(super) async fn finish(self, mut record: impl FnMut(Record) -> Result<(), Failure>) -> Result<(), Failure> {
        let copier = self.copier;
        for (marker, contents) in self.buckets {
            if let Some(bucket) = read_bucket(copier.client, marker, contents).await? {
                record(Record::Bucket(bucket))?;
            }
        }
        let joined = VersionJoin::new(self.inputs.finish()?, self.has_all_files);
        let mut outcomes = pin!(stream::iter(joined).map(|joined| save(copier, joined)).buffered(CONCURRENT_FILES));
        while let Some(outcome) = outcomes.try_next().await? {
            outcome.map_or(Ok(()), &mut record)?;
        }
        Ok(())
    }
}

/// Returns the settings of a bucket with versioning. If it is outside the access key's rights or has been deleted,
/// returns the settings that its `contents` need.
async fn read_bucket(client: &Client, key: String, contents: BucketContents) -> Result<Option<SavedBucket>, Failure> {
    let Ok(marker) = Key::try_from(key.as_str()) else { return Ok(None) };
    let (mode, lock) = match client.bucket_versioning(&marker).await {
        Ok(found) => (found.mode, found.lock),
        Err(ClientError::AccessDenied { .. } | ClientError::KeyNotFound { .. }) => (None, None),
        Err(error) => return Err(error.into()),
    };
    let mode = mode.or((contents >= BucketContents::Versions).then_some(VersioningMode::Enabled));
    let lock = lock.or((contents == BucketContents::Locks).then_some(LockSetting::default()));
    let object_lock = lock.map(|lock| BucketSetting::from(lock).document);
    Ok(mode.map(|mode| SavedBucket { key, versioning: mode.name().to_owned(), object_lock }))
}

async fn save(copier: &Copier<'_>, joined: Result<Joined, Failure>) -> Result<Option<Record>, Failure> {
    match joined? {
        Joined::Current(file) => Ok(Some(Record::File(*file))),
        Joined::DeleteMarker(marker) => Ok(Some(Record::DeleteMarker(marker))),
        Joined::Noncurrent(key, version) => save_noncurrent(copier, &key, version).await,
    }
}

/// Copies a version. Returns `None` if it has been destroyed since the listing.
async fn save_noncurrent(copier: &Copier<'_>, key: &str, version: SavedVersion) -> Result<Option<Record>, Failure> {
    let saved = match find(copier.client, key, &version).await {
        Ok(Some(found)) => copier.save(key, found).await,
        Ok(None) => return Ok(None),
        Err(failure) => Err(failure),
    };
    Ok(match saved.or_else(|failure| unsaved(key.to_owned(), failure))? {
        Record::File(mut file) => {
            file.version = Some(version);
            Some(Record::Noncurrent(file))
        }
        _ if matches!(find(copier.client, key, &version).await, Ok(None)) => None,
        Record::Unsaved(Unsaved { key, why }) => {
            Some(Record::Unsaved(Unsaved { key, why: format!("version {}: {why}", version.id()) }))
        }
        other => Some(other),
    })
}

async fn find(client: &Client, key: &str, version: &SavedVersion) -> Result<Option<FoundBlob>, Failure> {
    Ok(match client.look_up_object_version(&Key::try_from(key)?, Some(version.id())).await? {
        // A null version with another number has replaced the listed one.
        VersionLookup::Found(found, Some(stored)) if stored.number == version.number => Some(found),
        _ => None,
    })
}
