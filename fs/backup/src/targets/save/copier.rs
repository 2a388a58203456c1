//! Copies the selected files from a temporary snapshot into a backup.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;

use cairn_client::{Client, ClientError, FormerKeys, FoundBlob, KeyVersion, KeyView, VersionPage};
use cairn_proto::records::Key;
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::error::affects_every_key;
use crate::list::format::{Record, Unsaved};
use crate::list::saved_file::SavedFile;
use crate::list::saved_setting::SavedSetting;
use crate::scope::Scope;
use crate::targets::packer::Packer;

/// Number of files saved concurrently. Copying small files is dominated by request latency.
pub(super) const CONCURRENT_FILES: usize = 16;
/// Number of keys per list request.
pub(super) const LIST_PAGE_SIZE: u32 = 1000;
/// Number of keys per lookup request.
const LOOKUP_KEYS: usize = 64;

pub(super) struct Copier<'a> {
    pub(super) client: &'a Client,
    pub(super) packer: &'a Packer<'a>,
    pub(super) scope: &'a Scope,
    /// Receives the size of each saved file.
    pub(super) on_progress: &'a dyn Fn(u64),
    /// The number and the bytes of the files that had no intact copy.
    pub(super) copied: Cell<(u64, u64)>,
}

impl Copier<'_> {
    /// Takes a temporary snapshot of the scope.
    pub(super) async fn hold(&self) -> Result<KeyView, Failure> {
        let why = "the elected master has created no temporary snapshot; upgrade all masters, and run the backup again";
        self.client.view().hold(self.scope.start()).await?.ok_or_else(|| Failure::NotReady(why.to_owned()))
    }

    /// Lists the next unfinished versions that `snapshot` holds. Only the last page can be empty.
    pub(super) async fn unfinished_versions(
        &self,
        snapshot: &KeyView,
        mut after: Option<Key>,
    ) -> Result<VersionPage, ClientError> {
        let (selection, pattern) = (FormerKeys::OpenAt(snapshot.index().unwrap_or_default()), self.scope.pattern());
        loop {
            let page = self.client.former_keys(selection, &pattern, after.as_ref()).await?;
            if !page.versions.is_empty() || page.continue_after.is_none() {
                return Ok(page);
            }
            after = page.continue_after;
        }
    }

    /// Saves the unfinished versions from `page` on. Passes the results to `record`, those of each key oldest first.
    pub(super) async fn save_unfinished(
        &self,
        snapshot: &KeyView,
        mut page: VersionPage,
        mut record: impl FnMut(Record) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let save = async |version: KeyVersion| {
            let key = version.key.as_str();
            let saved = async {
                let found = self.client.look_up_version(&version).await?;
                self.save(key, found.ok_or_else(|| ClientError::KeyNotFound { key: key.to_owned() })?).await
            };
            match saved.await.or_else(|failure| unsaved(key.to_owned(), failure))? {
                Record::File(file) => Ok::<_, Failure>(Record::Unfinished(file)),
                Record::Unsaved(Unsaved { key, why }) => {
                    Ok(Record::Unsaved(Unsaved { key, why: format!("its unfinished version: {why}") }))
                }
                other => Ok(other),
            }
        };
        loop {
            let mut outcomes = pin!(stream::iter(page.versions).map(save).buffered(CONCURRENT_FILES));
            while let Some(outcome) = outcomes.try_next().await? {
                record(outcome)?;
            }
            let Some(after) = page.continue_after else { return Ok(()) };
            page = self.unfinished_versions(snapshot, Some(after)).await?;
        }
    }

    /// Saves every file in the scope and passes each result to `record`. Fails on an error from the masters or the
    /// backup's storage.
    pub(super) async fn save_all(
        &self,
        snapshot: KeyView,
        mut record: impl FnMut(Record) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.save_snapshot(&snapshot, &mut record).await?;
        if snapshot.release().await? {
            return Ok(());
        }
        let why = "the temporary snapshot expired with the session, so files may be missing; run the backup again";
        record(Record::Unsaved(Unsaved { key: None, why: why.to_owned() }))
    }

    async fn save_snapshot(
        &self,
        snapshot: &KeyView,
        record: &mut impl FnMut(Record) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        // A single lookup follows for a file with many extents, and tells which key has made a batch fail.
        let look_up = async |keys: Vec<Key>| {
            let found = snapshot.look_up_many(&keys).await.unwrap_or_default();
            stream::iter(keys.into_iter().zip(found.into_iter().chain(std::iter::repeat_with(|| None))))
        };
        let save = async |(key, found): (Key, Option<FoundBlob>)| {
            let saved = async {
                let found = if found.is_some() { found } else { snapshot.look_up(&key).await? };
                self.save(key.as_str(), found.ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })?).await
            };
            saved.await.or_else(|failure| unsaved(key.to_string(), failure))
        };
        let (pattern, mut after) = (self.scope.pattern(), None);
        loop {
            let page = snapshot.list(&pattern, after.as_ref(), LIST_PAGE_SIZE).await?;
            let files = stream::iter(page.keys).map(|(key, _)| key).chunks(LOOKUP_KEYS).then(look_up).flatten();
            let mut outcomes = pin!(files.map(save).buffer_unordered(CONCURRENT_FILES));
            while let Some(outcome) = outcomes.try_next().await? {
                record(outcome)?;
            }
            after = page.continue_after;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Ensures that the backup has a copy of the blob. Returns the record of a file, or of an unsaved key.
    pub(super) async fn save(&self, key: &str, found: FoundBlob) -> Result<Record, Failure> {
        let mut file = SavedFile::of(key, &found);
        file.bucket_settings = SavedSetting::read_all(self.client, key, found.entry().file).await?;
        if !self.packer.reuse(&file, found.is_readable())? {
            // Skip unreadable files now; otherwise each read would wait for its full timeout.
            if !found.is_readable() {
                let why = "too many chunks are lost or on dead nodes; start those nodes, or run cairn fsck";
                return Ok(Record::Unsaved(Unsaved { key: Some(file.key), why: why.to_owned() }));
            }
            Box::pin(self.packer.store(&file, &self.client.reader(Arc::new(found)))).await?;
            self.copied.update(|(files, bytes)| (files + 1, bytes + file.size));
        }
        (self.on_progress)(file.size);
        Ok(Record::File(file))
    }
}

/// Turns a failure that concerns only `key` into a record, so that the backup continues.
pub(super) fn unsaved(key: String, failure: Failure) -> Result<Record, Failure> {
    match failure {
        Failure::Client(error) if !affects_every_key(&error) => {
            Ok(Record::Unsaved(Unsaved { key: Some(key), why: error.to_string() }))
        }
        failure => Err(failure),
    }
}
