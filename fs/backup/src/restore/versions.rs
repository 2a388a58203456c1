//! Restore of a single object version or delete marker. Missing versions are imported under their ids. An existing
//! version keeps its contents, and its lock is never weakened.

use std::time::Duration;

use cairn_client::{ClientError, FoundBlob, LockChange, Precondition, VersionAuthority, VersionLookup};
use cairn_proto::records::{Key, VersionId, VersioningMode, bucket_of};
use cairn_proto::wire::{ObjectLock, ObjectVersion, Retention, RetentionMode, VersionImport};
use cairn_report::Failure;

use super::privacy::EXPOSED_MESSAGE;
use super::restorer::{Action, CONFLICT_MESSAGE, RestoreOutcome, Restorer, WRITE_ONCE_MESSAGE, choose_action};
use crate::error::ends_restore;
use crate::list::saved_file::SavedFile;
use crate::list::saved_version::{FIRST_NUMBER, SavedVersion};
use crate::restore::dates::retention_date;

const ID_TAKEN_MESSAGE: &str =
    "another version has this id; restore to another cluster, or destroy that version with cairn rm --version-id";
const DELETED_MESSAGE: &str = "the key exists, but is deleted in the backup; delete it with --overwrite";
const WEAKER_LOCK_MESSAGE: &str = "the version's lock is weaker than in the backup; restore it with --overwrite";
const OTHER_MODE_MESSAGE: &str =
    "the version's retention has another mode and date than in the backup; choose them with cairn retain";
const DISPUTED_MESSAGE: &str = "the version is stored, but its retention has ended by the cluster's date and not by \
    this host's; correct the wrong clock, then restore again";
const SUSPENDED_MESSAGE: &str =
    "a write would destroy the key's null version if versioning is suspended; enable it, or use --overwrite";

/// A version to restore.
#[derive(Clone, Copy)]
pub(super) struct WantedVersion<'a> {
    pub(super) key: &'a str,
    pub(super) version: &'a SavedVersion,
    /// `None` for a delete marker.
    pub(super) file: Option<&'a SavedFile>,
    /// Whether it is the key's latest version in the backup.
    pub(super) is_latest: bool,
}

/// Restores a current file, with its version id if the backup has its bucket's versions.
pub(super) async fn store_current(restorer: &Restorer<'_>, file: &SavedFile) -> Result<RestoreOutcome, Failure> {
    let mode = bucket_of(&file.key).filter(|marker| *marker != file.key).and_then(|marker| restorer.modes.get(marker));
    let version = match (&file.version, mode) {
        (Some(version), Some(_)) => version.clone(),
        (None, Some(Some(_))) => SavedVersion::first(file.uuid.parse().expect("the reader returns only valid lines")),
        _ => return restorer.store_file(file).await,
    };
    let wanted = WantedVersion { key: &file.key, version: &version, file: Some(file), is_latest: true };
    let of_version = match wanted.store(restorer).await? {
        Stored::AsFile(outcome) => return Ok(outcome),
        Stored::AsVersion(outcome) => Ok(outcome),
        Stored::Lost(error) => Err(error),
    };
    if !restorer.overwrite
        && mode == Some(&Some(VersioningMode::Suspended))
        && hides_null_version(restorer, file).await?
    {
        return of_version.map(|_| RestoreOutcome::Conflict(SUSPENDED_MESSAGE));
    }
    let of_file = restorer.store_file(file).await?;
    Ok(combined(of_version?, of_file))
}

/// Restores a noncurrent version or a delete marker.
pub(super) async fn store_version(
    restorer: &Restorer<'_>,
    wanted: WantedVersion<'_>,
) -> Result<RestoreOutcome, Failure> {
    match wanted.store(restorer).await? {
        // A file can be above the marker, or have its id. An added marker must not reverse the cluster's change.
        Stored::AsVersion(outcome) if wanted.is_deletion() && !wanted.version.added => {
            Ok(combined(outcome, delete_current(restorer, wanted.key).await?))
        }
        Stored::AsFile(outcome) | Stored::AsVersion(outcome) => Ok(outcome),
        Stored::Lost(error) => Err(error),
    }
}

/// Deletes the current file of a key that is deleted in the backup. A directory stays, because it may have files.
async fn delete_current(restorer: &Restorer<'_>, key: &str) -> Result<RestoreOutcome, Failure> {
    let key = Key::try_from(key)?;
    match restorer.client.version_attributes(&key, None).await? {
        VersionLookup::Found((stamped, _), _) if !key.as_str().ends_with('/') => {
            if !restorer.overwrite {
                return Ok(RestoreOutcome::Conflict(DELETED_MESSAGE));
            }
            restorer.client.delete(&key, Precondition::Blob(stamped.entry.blob)).await?;
            Ok(RestoreOutcome::StoredDeleteMarker)
        }
        _ => Ok(RestoreOutcome::Present),
    }
}

/// Returns the outcome for a key from those for its latest saved version and for its current file.
fn combined(of_version: RestoreOutcome, of_file: RestoreOutcome) -> RestoreOutcome {
    match (of_version, of_file) {
        (outcome @ RestoreOutcome::Conflict(_), _) | (outcome, RestoreOutcome::Present) | (_, outcome) => outcome,
    }
}

/// Returns whether the key has a null version with contents below its latest version.
async fn hides_null_version(restorer: &Restorer<'_>, file: &SavedFile) -> Result<bool, Failure> {
    let null = restorer.client.version_attributes(&Key::try_from(file.key.as_str())?, Some(VersionId::Null)).await?;
    Ok(matches!(null, VersionLookup::Found(_, Some(version)) if !version.is_latest))
}

enum Stored {
    /// The outcome also holds for the key's current file.
    AsFile(RestoreOutcome),
    /// The key's current file may still differ from the version.
    AsVersion(RestoreOutcome),
    /// The version exists, but is unreadable and locked, and its data could not be supplied.
    Lost(Failure),
}

impl WantedVersion<'_> {
    async fn store(self, restorer: &Restorer<'_>) -> Result<Stored, Failure> {
        if bucket_of(self.key).is_some_and(|marker| restorer.modes.get(marker) == Some(&None)) {
            return Err(self.refused("the bucket has no versioning; enable it, or restore with --no-versions"));
        }
        let key = Key::try_from(self.key)?;
        let attempted = match self.attempt(restorer, &key).await {
            // A concurrent restore may have imported the same version.
            Err(Failure::Client(ClientError::KeyExists { .. })) => self.attempt(restorer, &key).await,
            result => result,
        };
        match attempted {
            Err(Failure::Client(ClientError::AccessDenied { what, why })) => {
                let why = format!("{why}; --no-versions restores only the current files");
                Err(ClientError::AccessDenied { what, why }.into())
            }
            Ok(Stored::AsVersion(RestoreOutcome::Conflict(ID_TAKEN_MESSAGE))) if self.needs_no_id() => {
                Ok(Stored::AsVersion(RestoreOutcome::Present))
            }
            Ok(Stored::AsVersion(RestoreOutcome::Conflict(why))) => {
                let (key, id) = (self.key, self.version.id());
                (restorer.notify)(format_args!("backup restore: version {id} of {key:?} differs from the backup"));
                Ok(Stored::AsVersion(RestoreOutcome::Conflict(why)))
            }
            Ok(Stored::AsFile(outcome)) => Ok(Stored::AsFile(self.unless_disputed(restorer, outcome))),
            Ok(Stored::AsVersion(outcome)) => Ok(Stored::AsVersion(self.unless_disputed(restorer, outcome))),
            result => result,
        }
    }

    /// Turns a success into a conflict if the cluster does not enforce a retention that this host takes for active.
    fn unless_disputed(self, restorer: &Restorer<'_>, outcome: RestoreOutcome) -> RestoreOutcome {
        let end = self.version.lock().and_then(|lock| lock.retention).map(|it| Duration::from_millis(it.until_ms));
        let is_disputed = end.is_some_and(|end| restorer.disputed_dates.contains(&end));
        if is_disputed && !matches!(outcome, RestoreOutcome::Conflict(_)) {
            return RestoreOutcome::Conflict(DISPUTED_MESSAGE);
        }
        outcome
    }

    /// Returns whether only the state of the key matters. No client knows the id of an added version, and every write
    /// replaces the null version of a suspended bucket.
    fn needs_no_id(self) -> bool {
        self.version.added || (self.is_latest && self.version.id() == VersionId::Null && self.version.lock().is_none())
    }

    /// Returns whether the key is deleted in the backup.
    fn is_deletion(self) -> bool {
        self.is_latest && self.file.is_none()
    }

    async fn attempt(self, restorer: &Restorer<'_>, key: &Key) -> Result<Stored, Failure> {
        match (restorer.client.look_up_object_version(key, Some(self.version.id())).await?, self.file) {
            (VersionLookup::Found(found, Some(existing)), Some(file)) => {
                self.check(restorer, key, file, &found, existing).await
            }
            (VersionLookup::DeleteMarker(_), None) => Ok(Stored::AsVersion(RestoreOutcome::Present)),
            (VersionLookup::Missing | VersionLookup::Found(_, None), _) => self.add(restorer, key).await,
            _ => Ok(Stored::AsVersion(RestoreOutcome::Conflict(ID_TAKEN_MESSAGE))),
        }
    }

    /// Imports a missing version. Its number decides whether it becomes the latest, and the masters check that again.
    async fn add(self, restorer: &Restorer<'_>, key: &Key) -> Result<Stored, Failure> {
        let (current, newest) = match restorer.client.version_attributes(key, None).await? {
            VersionLookup::Found((stamped, _), version) => (Some(stamped.entry.blob), version),
            VersionLookup::DeleteMarker(version) => (None, Some(version)),
            VersionLookup::Missing => (None, None),
        };
        // The cluster still has the changes that an added version would reverse.
        if self.version.added && newest.is_some_and(|newest| newest.number >= self.version.number - 1) {
            return Ok(Stored::AsVersion(RestoreOutcome::Present));
        }
        let conflict = |why| Ok(Stored::AsFile(RestoreOutcome::Conflict(why)));
        if newest.is_some_and(|newest| newest.number >= self.version.number) {
            return self.import(restorer, key, Precondition::None, self.version.import(false)).await;
        }
        match current {
            Some(_) if !restorer.overwrite && self.is_deletion() => conflict(DELETED_MESSAGE),
            Some(_) if !restorer.overwrite => conflict(CONFLICT_MESSAGE),
            Some(_) if restorer.is_write_once && self.file.is_some() => conflict(WRITE_ONCE_MESSAGE),
            _ if !self.is_latest && !restorer.options.salvage => match self.file {
                Some(file) if restorer.would_expose(file).await? => conflict(EXPOSED_MESSAGE),
                _ => Err(self.refused(
                    "the key's latest version was not restored; restore that first, or use an earlier backup; \
                     --salvage lets an older version become current",
                )),
            },
            _ => {
                let precondition = current.map_or(Precondition::Absent, Precondition::Blob);
                self.import(restorer, key, precondition, self.version.import(true)).await
            }
        }
    }

    async fn import(
        self,
        restorer: &Restorer<'_>,
        key: &Key,
        precondition: Precondition,
        import: VersionImport,
    ) -> Result<Stored, Failure> {
        let Some(file) = self.file else {
            restorer.client.import_delete_marker(key, precondition, &import).await?;
            return Ok(Stored::AsVersion(RestoreOutcome::StoredDeleteMarker));
        };
        let is_latest = import.is_latest;
        let outcome = Box::pin(restorer.upload(key.clone(), file, precondition, Some(import))).await?;
        Ok(if is_latest { Stored::AsFile(outcome) } else { Stored::AsVersion(outcome) })
    }

    /// Compares an existing version with its backup, and restores its lost data or its lock.
    async fn check(
        self,
        restorer: &Restorer<'_>,
        key: &Key,
        file: &SavedFile,
        found: &FoundBlob,
        existing: ObjectVersion,
    ) -> Result<Stored, Failure> {
        let conflict = |why| Ok(Stored::AsVersion(RestoreOutcome::Conflict(why)));
        let mut comparison = restorer.compare(file, found).await?;
        if !comparison.same_bytes {
            return conflict(ID_TAKEN_MESSAGE);
        }
        let is_supplied = match (comparison.is_readable, existing.is_locked) {
            (true, _) => false,
            (false, false) => restorer.try_supply(file, found).await?,
            (false, true) => match restorer.supply(file, found).await {
                Ok(()) => true,
                Err(error) if ends_restore(&error) => return Err(error),
                Err(error) => {
                    let copy = restorer.copies.location(file);
                    return Ok(Stored::Lost(self.refused(&format!(
                        "the stored version is unreadable, its lock forbids replacing it, and its repair failed: \
                         {error}; its copy is {}",
                        copy.display()
                    ))));
                }
            },
        };
        comparison.is_readable |= is_supplied;
        let saved = self.version.lock().unwrap_or_default();
        // The date costs a request, and matters only for a retention that differs.
        let differs = saved.retention.is_some() && saved.retention != existing.retention();
        let now = if differs { retention_date(restorer.client, self.key).await? } else { Duration::ZERO };
        let Some(changes) = lock_changes(saved, &existing, now) else {
            return conflict(OTHER_MODE_MESSAGE);
        };
        if !changes.is_empty() && !restorer.overwrite {
            return conflict(WEAKER_LOCK_MESSAGE);
        }
        let action = choose_action(comparison, restorer.overwrite);
        if action == Action::Replace && restorer.is_write_once && existing.is_latest {
            return Ok(Stored::AsFile(RestoreOutcome::Conflict(WRITE_ONCE_MESSAGE)));
        }
        if action == Action::Replace {
            let (blob, number) = (found.entry().blob, existing.number.max(FIRST_NUMBER));
            let import = VersionImport { number, replaces: blob.to_wire(), ..self.version.import(existing.is_latest) };
            return self.import(restorer, key, Precondition::Blob(blob), import).await;
        }
        if !comparison.is_readable {
            return conflict(CONFLICT_MESSAGE);
        }
        let outcome = if is_supplied || !changes.is_empty() {
            RestoreOutcome::StoredFile { size: file.size, lost_layout: false, is_current: existing.is_latest }
        } else {
            RestoreOutcome::Present
        };
        for change in changes {
            // Raising governance to compliance is a change of mode, which needs the bypass.
            let raises = |wanted: &Retention| existing.retention().is_some_and(|current| current.mode != wanted.mode);
            let bypasses_governance = matches!(&change, LockChange::Retention(wanted) if raises(wanted));
            let authority = VersionAuthority { bypasses_governance, on_behalf_of: None };
            restorer.client.set_object_lock(key, Some(existing.id()), change, &authority).await?;
        }
        Ok(if existing.is_latest && action == Action::Keep {
            Stored::AsFile(outcome)
        } else {
            Stored::AsVersion(outcome)
        })
    }

    fn refused(self, why: &str) -> Failure {
        ClientError::Refused { what: "restore the version", why: format!("{}: {why}", self.version.id()) }.into()
    }
}

/// Returns the changes that make the lock of `existing` at least as strong as `saved`, at the time `now` since 1970.
/// Returns `None` if that would take a longer compliance retention than either has.
fn lock_changes(saved: ObjectLock, existing: &ObjectVersion, now: Duration) -> Option<Vec<LockChange>> {
    let is_active = |retention: &Retention| Duration::from_millis(retention.until_ms) > now;
    let current = existing.retention().filter(is_active).unwrap_or_default();
    let covers = |one: Retention, other: Retention| {
        one.until_ms >= other.until_ms
            && (one.mode() == RetentionMode::Compliance || other.mode() != RetentionMode::Compliance)
    };
    let retention = saved.retention.filter(|saved| is_active(saved) && !covers(current, *saved));
    let hold = (saved.legal_hold() && !existing.has_legal_hold()).then_some(LockChange::LegalHold(true));
    let changes = hold.into_iter().chain(retention.map(LockChange::Retention)).collect();
    retention.is_none_or(|saved| covers(saved, current)).then_some(changes)
}
