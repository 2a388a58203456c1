//! Restore of a single file or key-value entry.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{
    BlobWriter, Client, ClientError, CommitOptions, CommitTarget, Composition, FoundBlob, Precondition,
    UserAttributeError,
};
use cairn_codec::Layout;
use cairn_proto::records::{Key, KeyEntry, PublicBlock, Segment, UserAttributeChange, VersioningMode};
use cairn_proto::wire::{BucketSetting, BucketSettingKind, ListPublicResponse, VersionImport};
use cairn_report::Failure;
use futures_util::TryStreamExt;

use crate::copies::{Copies, CopyPart};
use crate::error::Notify;
use crate::fingerprint::Fingerprint;
use crate::list::format::SavedValue;
use crate::list::saved_file::SavedFile;
use crate::list::saved_setting::SavedSetting;
use crate::list::saved_version::SavedVersion;
use crate::restore::dates::lifecycle_date;
use crate::restore::opened_directories::OpenedDirectories;
use crate::restore::options::{RestoreOptions, WantedSettings};
use crate::restore::pool_sizes::PoolSizes;
use crate::restore::privacy::{EXPOSED_MESSAGE, NOT_REQUESTED, Privacy, lifts_block};
use crate::restore::taken_names::TakenNames;

pub(super) struct Restorer<'a> {
    pub(super) client: &'a Client,
    pub(super) notify: Notify,
    pub(super) copies: Copies<'a>,
    pub(super) options: &'a RestoreOptions,
    /// The option, except for parent directories, which are never replaced.
    pub(super) overwrite: bool,
    pub(super) is_write_once: bool,
    /// The buckets whose versions are restored, each with its mode in the cluster.
    pub(super) modes: &'a BTreeMap<String, Option<VersioningMode>>,
    /// The limits on public access of the list that is being restored.
    pub(super) privacy: &'a Privacy,
    /// The grants of the cluster before the restore.
    pub(super) public: &'a ListPublicResponse,
    /// The number of keys that were public, and that stay private only for lack of `--settings`.
    pub(super) kept_private: &'a Cell<u64>,
    pub(super) taken: &'a TakenNames,
    pub(super) opened: &'a OpenedDirectories,
    pub(super) pool_sizes: &'a PoolSizes,
    /// Whether the cluster may have unreadable files or versions.
    pub(super) may_have_lost_data: bool,
    /// The dates that are past for the cluster but not for this host.
    pub(super) disputed_dates: &'a Range<Duration>,
}

pub(super) enum RestoreOutcome {
    StoredFile {
        size: u64,
        /// Whether the file got the default layout instead of its saved layout.
        lost_layout: bool,
        is_current: bool,
    },
    StoredDeleteMarker,
    StoredUnfinished {
        size: u64,
    },
    StoredValue,
    /// The cluster already had exactly the saved data.
    Present,
    /// The key exists and was left unchanged. The message gives the reason and the next step.
    Conflict(&'static str),
}

/// The result of comparing an existing file with its backup.
#[derive(Debug, Clone, Copy)]
pub(super) struct Comparison {
    pub(super) same_bytes: bool,
    attributes: Likeness,
    pub(super) is_readable: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    Different,
    /// The key lacks only the public access that an earlier restore has withheld.
    Unpublished,
    Same,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    Keep,
    Publish,
    SetAttributes,
    Replace,
    Refuse,
}

pub(super) const CONFLICT_MESSAGE: &str = "the key exists and differs from the backup; replace it with --overwrite";
pub(super) const WRITE_ONCE_MESSAGE: &str =
    "the key exists and the cluster is write-once; delete it with cairn rm, then restore again";

/// Decides what to do with an existing file. Only `overwrite` permits a change of bytes or attributes.
pub(super) fn choose_action(existing: Comparison, overwrite: bool) -> Action {
    match existing {
        Comparison { same_bytes: true, attributes: Likeness::Same, is_readable: true } => Action::Keep,
        Comparison { same_bytes: true, attributes: Likeness::Same, is_readable: false } => Action::Replace,
        Comparison { same_bytes: true, attributes: Likeness::Unpublished, is_readable: true } => Action::Publish,
        _ if !overwrite => Action::Refuse,
        Comparison { same_bytes: true, is_readable: true, .. } => Action::SetAttributes,
        _ => Action::Replace,
    }
}

impl Restorer<'_> {
    /// Returns whether `file` can keep `layout`. Otherwise it gets that of its pool.
    pub(super) fn keeps_layout(&self, file: &SavedFile, layout: &Layout) -> bool {
        !self.options.default_layout && layout.chunks() <= self.pool_sizes.nodes_for(&file.key)
    }

    pub(super) async fn store_value(&self, saved: &SavedValue) -> Result<RestoreOutcome, Failure> {
        let key = Key::try_from(saved.key.as_str())?;
        let value = saved.bytes().expect("the reader returns only valid lines");
        match self.client.get_value(&key).await? {
            Some(existing) if existing == value => Ok(RestoreOutcome::Present),
            Some(_) if !self.overwrite => Ok(RestoreOutcome::Conflict(CONFLICT_MESSAGE)),
            _ => {
                self.client.put_value(&key, value.into()).await?;
                Ok(RestoreOutcome::StoredValue)
            }
        }
    }

    /// Restores a file by an ordinary write. A precondition ensures that only the compared file is replaced.
    pub(super) async fn store_file(&self, file: &SavedFile) -> Result<RestoreOutcome, Failure> {
        let key = Key::try_from(file.key.as_str())?;
        let Some(found) = self.client.look_up(&key).await? else { return self.create(key, file).await };
        let mut comparison = self.compare(file, &found).await?;
        let is_supplied = comparison.same_bytes && !comparison.is_readable && self.try_supply(file, &found).await?;
        comparison.is_readable |= is_supplied;
        match choose_action(comparison, self.overwrite) {
            Action::Keep if is_supplied => {
                Ok(RestoreOutcome::StoredFile { size: file.size, lost_layout: false, is_current: true })
            }
            Action::Keep => Ok(RestoreOutcome::Present),
            Action::Refuse => Ok(RestoreOutcome::Conflict(CONFLICT_MESSAGE)),
            Action::Replace if self.is_write_once => Ok(RestoreOutcome::Conflict(WRITE_ONCE_MESSAGE)),
            Action::Replace => self.upload(key, file, Precondition::Blob(found.entry().blob), None).await,
            action @ (Action::Publish | Action::SetAttributes) => {
                if action == Action::SetAttributes {
                    self.client.set_attributes(&key, found.entry().blob, self.opened.attributes_for(file)).await?;
                    self.set_user_attributes(&key, file, &found).await?;
                }
                self.set_s3_settings(&key, file, found.entry(), found.is_public()).await?;
                Ok(RestoreOutcome::StoredFile { size: file.size, lost_layout: false, is_current: true })
            }
        }
    }

    async fn set_user_attributes(&self, key: &Key, file: &SavedFile, found: &FoundBlob) -> Result<(), Failure> {
        let saved = file.user_attributes();
        if saved == *found.user_attributes() {
            return Ok(());
        }
        let change = UserAttributeChange::ReplaceAll(saved);
        match self.client.change_user_attributes(key, found.entry().file, &change).await {
            Ok(_) => Ok(()),
            Err(UserAttributeError::Client(error)) => Err(error.into()),
            Err(fault) => {
                Err(ClientError::Refused { what: "set the extended attributes", why: fault.to_string() }.into())
            }
        }
    }

    /// The settings of a mere parent would affect keys outside the selection.
    fn restores_settings_of(&self, file: &SavedFile) -> bool {
        !self.options.no_bucket_settings && self.options.wanted.contains(&file.key)
    }

    async fn settings_of(&self, key: &str, file: u64) -> Result<Vec<SavedSetting>, ClientError> {
        let mut settings = SavedSetting::read_all(self.client, key, file).await?;
        settings.retain(|setting| !setting.concerns_versions() && !setting.notifies());
        settings.sort();
        Ok(settings)
    }

    /// Compares the settings of a key with those that were saved, and with those that a restore stores.
    async fn compare_settings(&self, file: &SavedFile, number: u64) -> Result<Likeness, ClientError> {
        if !self.restores_settings_of(file) {
            return Ok(Likeness::Same);
        }
        let current = self.settings_of(&file.key, number).await?;
        let wanted = self.without_openings(self.settings_to_store(file).await?, &current);
        Ok(if current == marker_settings(file) || current == wanted {
            Likeness::Same
        } else if wanted.iter().filter(|it| !it.publishes() || current.contains(it)).eq(&current) {
            Likeness::Unpublished
        } else {
            Likeness::Different
        })
    }

    /// Returns the reason that the restore must not open anything, unless the user has requested that.
    fn not_requested(&self) -> Option<&'static str> {
        (self.options.settings != WantedSettings::All).then_some(NOT_REQUESTED)
    }

    /// Returns the reason that no bucket gets a policy or a public ACL that it lacks.
    fn withheld_grants(&self) -> Option<&'static str> {
        self.privacy.forbids_all().or(self.not_requested())
    }

    /// Omits the changes from the `current` settings that must not open the bucket.
    fn without_openings(&self, mut settings: Vec<SavedSetting>, current: &[SavedSetting]) -> Vec<SavedSetting> {
        settings.retain(|it| self.withheld_grants().is_none() || !it.publishes() || current.contains(it));
        if self.not_requested().is_some() && lifts_block(current, &settings) {
            settings.retain(|it| !it.may_block_public_access());
            settings.extend(current.iter().filter(|it| it.may_block_public_access()).cloned());
        }
        settings.sort();
        settings
    }

    /// Returns the reason that an object which `is_public` or not must stay without its saved public ACL.
    async fn withheld_acl(&self, file: &SavedFile, is_public: bool) -> Result<Option<&'static str>, ClientError> {
        if !file.public || is_public {
            return Ok(None);
        }
        Ok(self.privacy.forbids_acl(self.client, &file.key).await?.or(self.not_requested()))
    }

    fn report_private(&self, file: &SavedFile, without: &str, why: &str) {
        self.kept_private.update(|count| count + u64::from(why == NOT_REQUESTED));
        (self.notify)(format_args!("backup restore: {:?} stays private, without its {without}: {why}", file.key));
    }

    /// Returns whether `file` was private, and its bucket would publish it now.
    pub(super) async fn would_expose(&self, file: &SavedFile) -> Result<bool, ClientError> {
        self.privacy.would_expose(self.client, self.public, file, self.notify).await
    }

    /// Returns the saved settings, and disables the lifecycle rules whose date has passed here or in the cluster.
    async fn settings_to_store(&self, file: &SavedFile) -> Result<Vec<SavedSetting>, ClientError> {
        if file.bucket_settings.is_empty() {
            return Ok(Vec::new());
        }
        let date = lifecycle_date(self.client, &file.key, self.options.started).await?;
        Ok(SavedSetting::with_past_rules_disabled(&marker_settings(file), date))
    }

    /// Restores the ACL of an object or the settings of a bucket. These follow the commit, so that the data is also
    /// restored if they are refused.
    async fn set_s3_settings(
        &self,
        key: &Key,
        file: &SavedFile,
        entry: &KeyEntry,
        is_public: bool,
    ) -> Result<(), ClientError> {
        if let Some(why) = self.withheld_acl(file, is_public).await? {
            self.report_private(file, "ACL", why);
        } else if file.public != is_public {
            self.client.set_public(key, entry.blob, file.public, None).await?;
        }
        if !self.restores_settings_of(file) {
            if !file.bucket_settings.is_empty() {
                (self.notify)(format_args!("backup restore: {:?} was restored without its settings", file.key));
            }
            return Ok(());
        }
        let (current, mut result) = (self.settings_of(&file.key, entry.file).await?, Ok(()));
        let (saved, wanted) = (marker_settings(file), self.settings_to_store(file).await?);
        if wanted != saved {
            let notice = "lifecycle rules with a past Date are disabled, because they would delete restored objects";
            (self.notify)(format_args!("backup restore: {:?}: {notice}", file.key));
        }
        let wanted = self.without_openings(wanted, &current);
        if lifts_block(&wanted, &saved) {
            let key = &file.key;
            (self.notify)(format_args!("backup restore: {key:?} keeps its block of public access: {NOT_REQUESTED}"));
        }
        if let Some(why) = self.withheld_grants()
            && saved.iter().any(|it| it.publishes() && !wanted.contains(it))
        {
            self.report_private(file, "policy or ACL", why);
        }
        let mut lacks_block = false;
        for kind in &restore_order(&wanted) {
            let find = |all: &[SavedSetting]| all.iter().map(SavedSetting::to_wire).find(|one| one.kind() == *kind);
            let saved = find(&wanted);
            let must_wait = lacks_block && saved.as_ref().is_some_and(|saved| !saved.grants.is_empty());
            if saved != find(&current) && !must_wait {
                let saved = saved.unwrap_or_else(|| BucketSetting::new(*kind, String::new()));
                let stored = self.client.set_bucket_setting(key, &saved, None).await;
                if let (Ok(()), Some(effect)) = (&stored, effect_of(&saved)) {
                    (self.notify)(format_args!("backup restore: {:?}: {effect}", file.key));
                }
                lacks_block |= stored.is_err() && *kind == BucketSettingKind::PublicAccessBlock;
                result = result.and(stored);
            }
        }
        result
    }

    /// Restores a file whose key is missing. Also succeeds if a concurrent restore has stored the same file.
    async fn create(&self, key: Key, file: &SavedFile) -> Result<RestoreOutcome, Failure> {
        let outcome = self.upload(key.clone(), file, Precondition::Absent, None).await;
        if matches!(outcome, Err(Failure::Client(ClientError::KeyExists { .. })))
            && let Some(found) = self.client.look_up(&key).await?
            && choose_action(self.compare(file, &found).await?, false) == Action::Keep
        {
            return Ok(RestoreOutcome::Present);
        }
        outcome
    }

    pub(super) async fn compare(&self, file: &SavedFile, found: &FoundBlob) -> Result<Comparison, Failure> {
        // Only a commit changes the type or sets an ETag, so a difference in either counts as other contents.
        let same_type = found.entry().attributes.kind() == file.attributes().kind();
        let has_etag = file.etag().is_none_or(|saved| found.stamped_entry().etag == Some(saved));
        let same_bytes = self.has_same_bytes(file, found).await? && same_type && has_etag;
        let (existing, mut saved) = (found.entry().attributes, file.attributes());
        if existing.mode == self.opened.attributes_for(file).mode {
            saved.mode = existing.mode;
        }
        // Deleting a file changes the time of its directory, which must not make the file's restore report a conflict.
        if !self.overwrite && file.key.ends_with('/') && file.size == 0 {
            (saved.mtime_seconds, saved.mtime_nanoseconds) = (existing.mtime_seconds, existing.mtime_nanoseconds);
        }
        let acl = match (file.public, found.is_public()) {
            (false, true) => Likeness::Different,
            (true, false) if self.withheld_acl(file, false).await?.is_none() => Likeness::Unpublished,
            _ => Likeness::Same,
        };
        let attributes = match acl.min(self.compare_settings(file, found.entry().file).await?) {
            _ if existing != saved || *found.user_attributes() != file.user_attributes() => Likeness::Different,
            // No restore has stored the original blob, so a user has revoked its public access.
            Likeness::Unpublished if found.blob().id.to_string() == file.uuid => Likeness::Different,
            likeness => likeness,
        };
        Ok(Comparison { same_bytes, attributes, is_readable: same_bytes && self.has_enough_chunks(found).await? })
    }

    /// Returns true if enough chunks of an existing file are readable.
    pub(super) async fn has_enough_chunks(&self, found: &FoundBlob) -> Result<bool, Failure> {
        for segment in found.segments() {
            if !self.can_read(found, segment).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns true if enough chunks of a segment are readable. Reads the chunks, because restored metadata can list
    /// files whose chunks were deleted.
    pub(super) async fn can_read(&self, found: &FoundBlob, segment: &Segment) -> Result<bool, Failure> {
        let empty = segment.chunks.iter().filter(|chunk| chunk.cells == 0).count();
        let mut needed = (segment.layout.data as usize).saturating_sub(empty);
        for (index, chunk) in segment.chunks.iter().enumerate() {
            if needed > 0 && chunk.cells > 0 && found.chunk_state(chunk).can_be_read() {
                needed -= usize::from(self.client.check_chunk(found, segment, index).await?.is_ok());
            }
        }
        Ok(needed == 0)
    }

    /// Returns true if the existing file has the same contents as the backup.
    pub(super) async fn has_same_bytes(&self, file: &SavedFile, found: &FoundBlob) -> Result<bool, Failure> {
        let existing = Fingerprint::of(found);
        Ok(file.size == existing.size && self.copies.matches(file, &existing).await?)
    }

    pub(super) async fn upload(
        &self,
        key: Key,
        file: &SavedFile,
        precondition: Precondition,
        import: Option<VersionImport>,
    ) -> Result<RestoreOutcome, Failure> {
        if self.would_expose(file).await? {
            return Ok(RestoreOutcome::Conflict(EXPOSED_MESSAGE));
        }
        let saved = file.layout().expect("the reader returns only valid lines");
        let layout = saved.filter(|layout| self.keeps_layout(file, layout));
        let default = self.client.layout_for(&key).await?;
        let is_current = import.as_ref().is_none_or(|import| import.is_latest);
        // A write-once cluster opens an existing key only for a writer that names its blob.
        let named = if self.is_write_once && !is_current { self.client.entry(&key).await? } else { None };
        // Opening with `Absent` would reserve the key, so a killed restore would block the next restore until its
        // session expires.
        let opening = named.map_or(Precondition::None, |entry| Precondition::Blob(entry.blob));
        let lost_layout = saved.is_some_and(|saved| saved != layout.unwrap_or(default));
        let outcome = RestoreOutcome::StoredFile { size: file.size, lost_layout, is_current };
        if let Some(import) = import.as_ref().filter(|import| !is_current && import.replaces.is_empty())
            && let Some(original) = self.intact_original(file, layout.unwrap_or(default)).await?
        {
            let contents = Composition::of_blob(Arc::new(original)).adoptable(key.clone(), opening);
            match Box::pin(self.client.commit_composition(contents, import_target(&key, file, import))).await {
                Ok(_) => return Ok(outcome),
                // The original's data has been freed since the lookup.
                Err(
                    ClientError::KeyChanged { .. }
                    | ClientError::BlobNotFound { .. }
                    | ClientError::InvalidRequest { .. },
                ) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let mut writer = self.client.writer(key.clone(), opening, layout);
        writer.set_user_attributes(file.user_attributes());
        if let Some(etag) = file.etag() {
            writer.set_etag(etag);
        }
        if let Some(import) = import {
            writer.set_import(import, file.version.as_ref().and_then(SavedVersion::lock));
        }
        if let Err(failure) = self.write_verified(file, &mut writer).await {
            writer.abort().await;
            return Err(failure);
        }
        let entry = writer.commit_if(precondition, self.opened.attributes_for(file)).await?;
        if is_current {
            self.set_s3_settings(&key, file, &entry, false).await?;
        }
        Ok(outcome)
    }

    /// Returns the blob from which `file` was saved, if an import in `layout` can share its data. Adoption stores that
    /// blob under a new version id, and a lock may forbid deleting either version.
    async fn intact_original(&self, file: &SavedFile, layout: Layout) -> Result<Option<FoundBlob>, Failure> {
        // The import writes the last row in any case.
        if file.size <= layout.row_size_bytes() as u64 {
            return Ok(None);
        }
        let is_usable = |found: &FoundBlob| found.blob().key.as_str() == file.key && found.layout() == Some(&layout);
        let Some(found) = self.original(file).await?.filter(is_usable) else { return Ok(None) };
        let is_intact = self.has_same_bytes(file, &found).await? && self.has_enough_chunks(&found).await?;
        Ok(is_intact.then_some(found))
    }

    /// Returns the blob from which `file` was saved, if it still exists and may be read.
    pub(super) async fn original(&self, file: &SavedFile) -> Result<Option<FoundBlob>, ClientError> {
        let (blob, attributes) = (file.uuid.parse().expect("the reader returns only valid lines"), file.attributes());
        let entry = KeyEntry { blob, size_bytes: file.size, attributes, serial: 0, file: 0, grown_since: 0 };
        match self.client.look_up_blob(entry).await {
            Err(ClientError::AccessDenied { .. }) => Ok(None),
            found => found,
        }
    }

    /// Streams the backup copy to `writer`. Fails if the copy does not match its digest.
    async fn write_verified(&self, file: &SavedFile, writer: &mut BlobWriter) -> Result<(), Failure> {
        let (expected, mut parts) = (file.fingerprint(), self.copies.read(file));
        let mut check = expected.check();
        while let Some(part) = parts.try_next().await? {
            match part {
                CopyPart::Data(bytes) => {
                    check.add(&bytes);
                    writer.write(&bytes).await?;
                }
                CopyPart::Hole(length) => {
                    check.add_zeros(length).map_err(|_| self.copies.damaged(file))?;
                    writer.write_zeros(length).await?;
                }
            }
        }
        check.finish().map_err(|_| self.copies.damaged(file))
    }
}

fn import_target(key: &Key, file: &SavedFile, import: &VersionImport) -> CommitTarget {
    let options = CommitOptions {
        user_attributes: Some(file.user_attributes()),
        etag: file.etag(),
        lock: file.version.as_ref().and_then(SavedVersion::lock),
        imports: Some(import.clone()),
        ..CommitOptions::default()
    };
    CommitTarget { key: key.clone(), precondition: Precondition::None, attributes: file.attributes(), options }
}

/// Returns the saved settings that are stored together with the marker of a bucket.
fn marker_settings(file: &SavedFile) -> Vec<SavedSetting> {
    let mut settings: Vec<_> = file.bucket_settings.iter().filter(|setting| !setting.notifies()).cloned().collect();
    settings.sort();
    settings
}

/// Orders the kinds so that one which blocks public access is stored before the grants, and removed after them.
fn restore_order(wanted: &[SavedSetting]) -> Vec<BucketSettingKind> {
    let mut kinds = BucketSettingKind::ALL.to_vec();
    kinds.sort_by_key(|kind| {
        let blocks = PublicBlock::KINDS.contains(kind);
        let is_wanted = wanted.iter().any(|saved| saved.to_wire().kind() == *kind);
        (blocks && !is_wanted, !blocks)
    });
    kinds
}

/// Returns a notice for a setting that also affects keys that are not in the backup.
fn effect_of(setting: &BucketSetting) -> Option<&'static str> {
    match setting.kind() {
        _ if setting.document.is_empty() => None,
        BucketSettingKind::Acl => Some("the restored ACL lets everyone list the bucket"),
        BucketSettingKind::Policy => Some("the restored policy makes keys public; see cairn status"),
        BucketSettingKind::Lifecycle => Some("the restored lifecycle rules now delete the objects that are due"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::Action::{Keep, Publish, Refuse, Replace, SetAttributes};
    use super::Likeness::{Different, Same, Unpublished};
    use super::{Comparison, choose_action};

    #[test]
    fn only_overwrite_changes_bytes_or_attributes() {
        for (same_bytes, attributes, is_readable, actions) in [
            (true, Same, true, [Keep, Keep]),
            (true, Same, false, [Replace, Replace]),
            (true, Unpublished, true, [Publish, Publish]),
            (true, Unpublished, false, [Refuse, Replace]),
            (false, Unpublished, true, [Refuse, Replace]),
            (true, Different, true, [Refuse, SetAttributes]),
            (true, Different, false, [Refuse, Replace]),
            (false, Same, true, [Refuse, Replace]),
            (false, Same, false, [Refuse, Replace]),
            (false, Different, true, [Refuse, Replace]),
            (false, Different, false, [Refuse, Replace]),
        ] {
            let existing = Comparison { same_bytes, attributes, is_readable };
            assert_eq!([false, true].map(|overwrite| choose_action(existing, overwrite)), actions, "{existing:?}");
        }
    }
}
