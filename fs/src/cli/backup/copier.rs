//! Copies the files of a scope into a backup directory.
//!
//! A [`KeySnapshot`] fixes the keys of the backup. A file that is renamed afterwards is found by its blob or its number,
//! and saved under the key that it had in the snapshot.

use std::io::{self, Write};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use cairn_proto::records::Key;
use cairn_proto::storage::{DraftFile, create_data_dir, parent_of};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use super::directory::BackupDirectory;
use super::fingerprint::CopyFault;
use super::key_snapshot::{KeySnapshot, ListedEntry};
use super::list_format::Unsaved;
use super::report::affects_every_key;
use super::saved_file::SavedFile;
use super::scope::Scope;
use super::sorter::{Sorted, Sorter};
use crate::cli::output::{Failure, console};
use crate::client::{Client, ClientError, FoundBlob};

/// Files saved concurrently. Small files spend most of their time waiting for responses.
const CONCURRENT_FILES: usize = 16;
/// Further snapshots read to locate files that were renamed and rewritten during the run.
const SEARCH_ROUNDS: u32 = 5;

/// The result for one key of the snapshot.
pub(super) enum CopyOutcome {
    /// The directory had an intact copy.
    Reused(SavedFile),
    Copied(SavedFile),
    Unsaved(Unsaved),
}

pub(super) struct Copier<'a> {
    pub(super) client: &'a Client,
    pub(super) directory: &'a BackupDirectory,
    pub(super) scope: &'a Scope,
}

/// A key to save.
struct Job {
    key: String,
    /// The last known key and entry of its file. `None` if the file was deleted: any file under `key` is saved instead.
    source: Option<(String, ListedEntry)>,
}

enum Attempt {
    Finished(CopyOutcome),
    Deleted,
    /// The file with this number is no longer at its last known key.
    Moved(u64, String),
}

/// Sorted by file number to join moved files with a new snapshot. `Current` sorts first.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Place {
    Current(String, ListedEntry),
    Wanted(String),
}

impl Copier<'_> {
    /// Saves every file of the scope and passes each outcome to `record`. Fails if the masters or the directory fail.
    pub(super) async fn save_all(
        &self,
        mut record: impl FnMut(CopyOutcome) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let job = |(key, entry): (String, ListedEntry)| Job { key: key.clone(), source: Some((key, entry)) };
        let mut moved = self.run(self.snapshot().await?.map(|listed| listed.map(job)), &mut record).await?;
        for _ in 0..SEARCH_ROUNDS {
            if moved.is_empty() {
                return Ok(());
            }
            for listed in self.snapshot().await? {
                let (key, entry) = listed?;
                moved.push((entry.file, Place::Current(key, entry)))?;
            }
            moved = self.run(relocated(moved.finish()?), &mut record).await?;
        }
        for job in relocated(moved.finish()?) {
            let why = format!("it was renamed and rewritten during each of {SEARCH_ROUNDS} searches; back up again");
            record(CopyOutcome::Unsaved(Unsaved { key: Some(job?.key), why }))?;
        }
        Ok(())
    }

    async fn snapshot(&self) -> Result<KeySnapshot, Failure> {
        KeySnapshot::read(self.client, self.scope, self.directory.root()).await
    }

    /// Runs the jobs, and returns those whose files have moved.
    async fn run(
        &self,
        jobs: impl Iterator<Item = Result<Job, Failure>>,
        record: &mut impl FnMut(CopyOutcome) -> Result<(), Failure>,
    ) -> Result<Sorter<(u64, Place)>, Failure> {
        let mut moved = Sorter::new(self.directory.root());
        let attempts = stream::iter(jobs).map(|job| async { self.attempt(job?).await });
        let mut attempts = pin!(attempts.buffer_unordered(CONCURRENT_FILES));
        while let Some(attempt) = attempts.try_next().await? {
            match attempt {
                Attempt::Finished(outcome) => record(outcome)?,
                Attempt::Deleted => {}
                Attempt::Moved(file, key) => moved.push((file, Place::Wanted(key)))?,
            }
        }
        Ok(moved)
    }

    async fn attempt(&self, job: Job) -> Result<Attempt, Failure> {
        let attempt = async {
            Ok(match (self.find(&job).await?, &job.source) {
                (Some(found), _) => Attempt::Finished(self.save(&job.key, found).await?),
                (None, Some((_, entry))) => Attempt::Moved(entry.file, job.key.clone()),
                (None, None) => Attempt::Deleted,
            })
        };
        match attempt.await {
            Err(Failure::Client(error)) if !affects_every_key(&error) => {
                Ok(Attempt::Finished(CopyOutcome::Unsaved(Unsaved { key: Some(job.key), why: error.to_string() })))
            }
            attempt => attempt,
        }
    }

    async fn find(&self, job: &Job) -> Result<Option<FoundBlob>, ClientError> {
        let Some((key, entry)) = &job.source else {
            return self.client.look_up(&Key::try_from(job.key.as_str())?).await;
        };
        let found = self.client.look_up(&Key::try_from(key.as_str())?).await?;
        if let Some(found) = found.filter(|found| found.entry().file == entry.file) {
            return Ok(Some(found));
        }
        match self.client.look_up_live_blob((*entry).into()).await {
            // Rights on a blob are those on the key that it was committed under. A search finds its current key.
            Err(ClientError::AccessDenied { .. }) => Ok(None),
            found => found,
        }
    }

    /// Ensures that the directory has an intact copy of the blob. An existing copy is read in full, never trusted.
    async fn save(&self, key: &str, found: FoundBlob) -> Result<CopyOutcome, Failure> {
        let file = SavedFile::of(key, &found);
        let path = self.directory.blob(&file.uuid);
        match file.fingerprint().check_copy_in_background(&path).await {
            Ok(()) => return Ok(CopyOutcome::Reused(file)),
            Err(CopyFault::Unreadable(error)) if error.kind() == io::ErrorKind::NotFound => {}
            Err(fault) => {
                console::message(format_args!(
                    "cairn: backup create {key:?}: {}: {fault}; copying again",
                    path.display()
                ));
            }
        }
        // A read would wait for its whole deadline, for each such file.
        if !found.is_readable() {
            let why = "too many of its chunks are lost or on dead nodes; start those nodes, or see cairn fsck";
            return Ok(CopyOutcome::Unsaved(Unsaved { key: Some(file.key), why: why.to_owned() }));
        }
        self.download(found, &path).await?;
        Ok(CopyOutcome::Copied(file))
    }

    /// Writes the blob to `path`. The copy is named only after it is verified and synced.
    async fn download(&self, found: FoundBlob, path: &Path) -> Result<(), Failure> {
        let draft = create_data_dir(parent_of(path)).and_then(|()| DraftFile::create(path));
        let mut draft = draft.map_err(Failure::file("create", path))?;
        let reader = self.client.reader(Arc::new(found));
        let mut rows = reader.verified_rows();
        while let Some(row) = rows.next().await? {
            draft.write_all(&row).map_err(Failure::file("write", path))?;
        }
        let published = tokio::task::spawn_blocking(move || draft.as_file().sync_data().and_then(|()| draft.publish()));
        published.await.unwrap_or_else(|error| Err(error.into())).map_err(Failure::file("write", path))
    }
}

/// Returns a job for each wanted file, with its current key as the source if it has one.
fn relocated(places: Sorted<(u64, Place)>) -> impl Iterator<Item = Result<Job, Failure>> {
    let mut current = None;
    places.filter_map(move |place| match place {
        Ok((_, Place::Current(key, entry))) => {
            current = Some((key, entry));
            None
        }
        Ok((file, Place::Wanted(key))) => {
            Some(Ok(Job { key, source: current.clone().filter(|(_, entry)| entry.file == file) }))
        }
        Err(failure) => Some(Err(failure)),
    })
}
