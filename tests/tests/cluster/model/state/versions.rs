//! The versions of the bucket [`VERSIONED`], by the rules of Amazon S3. The markers of directories are left out.

use std::collections::{BTreeMap, BTreeSet};

use super::{File, Model, within};
use crate::model::step::{Edit, Mode, Point, Retention, Step, VERSIONED, VersionChange, Versioning, Via, is_directory};

#[derive(Clone, Default, PartialEq, Eq)]
pub(in crate::model) struct Version {
    /// Stands for the id that the cluster assigns.
    pub serial: u64,
    pub is_null: bool,
    /// `None` for a delete marker.
    pub file: Option<File>,
    pub retention: Option<Retention>,
    pub has_hold: bool,
}

impl Version {
    /// No retention ends during a run.
    fn is_locked(&self) -> bool {
        self.has_hold || self.retention.is_some()
    }

    pub(in crate::model) fn allows(&self, change: VersionChange) -> bool {
        let yields = |bypasses: bool| self.retention.is_none_or(|old| old.mode == Mode::Governance && bypasses);
        match change {
            VersionChange::Destroy { bypasses } => !self.has_hold && yields(bypasses),
            VersionChange::Retain { retention, bypasses } => {
                let extends = |(old, new): (Retention, Retention)| new.mode == old.mode && new.days >= old.days;
                yields(bypasses) || self.retention.zip(retention).is_some_and(extends)
            }
            VersionChange::Hold(_) | VersionChange::Tag(_) | VersionChange::Copy => true,
        }
    }
}

#[derive(Clone, Default, PartialEq, Eq)]
pub(in crate::model) struct Versions {
    /// The versions of each key, newest first.
    pub keys: BTreeMap<String, Vec<Version>>,
    pub is_suspended: bool,
    pub has_lock: bool,
    default_mode: Option<Mode>,
    /// Whether the versions of directories are gone too, so that the bucket can be deleted.
    is_emptied: bool,
    last_serial: u64,
}

impl Versions {
    fn add(&mut self, key: &str, file: Option<File>) {
        self.last_serial += 1;
        let retention = self.default_mode.filter(|_| file.is_some()).map(|mode| Retention { mode, days: None });
        let is_null = self.is_suspended;
        let versions = self.keys.entry(key.to_owned()).or_default();
        versions.retain(|old| !(is_null && old.is_null));
        versions.insert(0, Version { serial: self.last_serial, is_null, file, retention, has_hold: false });
    }

    fn of(&mut self, key: &str) -> &mut Vec<Version> {
        self.keys.get_mut(key).unwrap()
    }

    /// Leaves the locked versions in `scope`, each key's behind the delete marker that hides them.
    fn purge(&mut self, scope: &str) {
        for (_, versions) in self.keys.iter_mut().filter(|(key, _)| key.starts_with(scope)) {
            let marker = versions.iter().any(Version::is_locked).then(|| versions[0].serial);
            versions.retain(|version| version.is_locked() || Some(version.serial) == marker);
        }
    }
}

impl Model {
    /// Returns the versions and delete markers in `scope` in the order of a listing, and whether each is the latest.
    pub(in crate::model) fn versions_in(&self, scope: &str) -> Vec<(&str, &Version, bool)> {
        let mut listed = Vec::new();
        for (key, versions) in self.versions.iter().flat_map(|all| &all.keys).filter(|(key, _)| key.starts_with(scope))
        {
            listed.extend(versions.iter().enumerate().map(|(age, version)| (key.as_str(), version, age == 0)));
        }
        listed
    }

    pub(in crate::model) fn noncurrent_files(&self, scope: &str) -> Vec<File> {
        let noncurrent = self.versions_in(scope).into_iter().filter(|(_, _, is_latest)| !is_latest);
        noncurrent.filter_map(|(_, version, _)| version.file.clone()).collect()
    }

    pub(in crate::model) fn has_locked_version(&self, scope: &str) -> bool {
        self.versions_in(scope).iter().any(|(_, version, _)| version.is_locked())
    }

    fn table(&mut self) -> &mut Versions {
        self.versions.as_mut().unwrap()
    }

    pub(super) fn set_versioning(&mut self, change: Versioning) {
        if self.versions.is_none() {
            // The objects that exist become null versions, like those of a suspended bucket.
            self.versions = Some(Versions { is_suspended: true, ..Versions::default() });
            for (key, file) in within(&self.files, VERSIONED).into_iter().filter(|(key, _)| !is_directory(key)) {
                self.table().add(&key, Some(file));
            }
        }
        let table = self.table();
        match change {
            Versioning::Enable | Versioning::Suspend => table.is_suspended = change == Versioning::Suspend,
            Versioning::Lock(default_mode) => (table.has_lock, table.default_mode) = (true, default_mode),
        }
    }

    pub(super) fn change_version(&mut self, key: &str, serial: u64, change: VersionChange) {
        let versions = self.table().of(key);
        let age = versions.iter().position(|version| version.serial == serial).unwrap();
        let changes_key = match change {
            VersionChange::Retain { retention, .. } => {
                versions[age].retention = retention;
                false
            }
            VersionChange::Hold(is_on) => {
                versions[age].has_hold = is_on;
                false
            }
            VersionChange::Destroy { .. } => {
                versions.remove(age);
                age == 0
            }
            VersionChange::Tag(tag) => {
                versions[age].file.as_mut().unwrap().tag = Some(tag);
                age == 0
            }
            VersionChange::Copy => {
                let source = versions[age].file.clone().unwrap();
                let object = File { tag: source.tag, ..File::object(source.bytes.clone(), source.object) };
                let copy = self.kept(key, if source.is_link { object } else { source });
                self.table().add(key, Some(copy));
                true
            }
        };
        if changes_key {
            match self.table().of(key).first().and_then(|latest| latest.file.clone()) {
                Some(file) => {
                    self.contents_with_etags.push(file.bytes.clone());
                    self.set(key, file);
                }
                None => self.remove(key),
            }
        }
        if matches!(change, VersionChange::Destroy { .. }) {
            self.remove_deferred_parent(key);
        }
    }

    pub(super) fn destroy_versions(&mut self) {
        self.remove_where(VERSIONED, |key| key != VERSIONED);
        self.table().keys.clear();
        self.table().is_emptied = true;
    }

    /// Derives the versions from the changes that `step` has made to the files of `before`.
    pub(super) fn follow_files(&mut self, step: &Step, before: &Self) {
        if matches!(step, Step::ChangeVersion { .. } | Step::DestroyVersions) {
            return;
        }
        if !self.files.contains_key(VERSIONED) {
            self.is_unspecified |= !self.versions.take().unwrap().is_emptied;
            return;
        }
        let mut keys: BTreeSet<String> = before.files.keys().chain(self.files.keys()).cloned().collect();
        if let Step::Remove { key, .. } = step {
            keys.insert(key.clone());
        }
        for key in keys.iter().filter(|key| key.starts_with(VERSIONED)) {
            let (old, new) = (before.files.get(key), self.files.get(key).cloned());
            if is_directory(key) {
                // The directory would get a lock that the model does not know.
                self.is_unspecified |= self.table().default_mode.is_some() && old != new.as_ref();
            } else {
                self.follow_file(step, key, old, new);
            }
        }
        if let Step::Purge(scope) = step {
            self.table().purge(scope);
        }
        self.is_unspecified |= !self.specifies_versions(step, before);
    }

    fn follow_file(&mut self, step: &Step, key: &str, old: Option<&File>, new: Option<File>) {
        let (Some(old), Some(file)) = (old, &new) else { return self.table().add(key, new) };
        match writer(step, key) {
            None if old.bytes == file.bytes => {
                self.table().of(key)[0].file = new;
                return;
            }
            Some(Via::Command | Via::Mount) if old.bytes == file.bytes => self.is_unspecified = true,
            Some(Via::Mount) if file.bytes.starts_with(&old.bytes) => self.append(step, key, old),
            _ => {}
        }
        if matches!(step, Step::Undo { moved_to: Some(moved_to), .. } if moved_to == key) {
            self.table().add(key, None);
        }
        self.table().add(key, new);
    }

    /// Drops the version that an append extends, unless it is locked or has a stored `ETag`. Suspension keeps it too.
    fn append(&mut self, step: &Step, key: &str, old: &File) {
        if old.object.is_none() && !self.table().is_suspended && !self.table().of(key)[0].is_locked() {
            // The mount need not recognize other writes as appends.
            let is_append = matches!(step, Step::Edit { edit: Edit::Append(_), .. }) && !old.bytes.is_empty();
            self.is_unspecified |= !is_append || self.has_pools || self.contents_with_etags.contains(&old.bytes);
            self.table().of(key).remove(0);
        }
    }

    /// Returns false if the versions after `step` depend on times or on the identity of files, which the model lacks.
    fn specifies_versions(&self, step: &Step, before: &Self) -> bool {
        match step {
            Step::Revert { scope, at } => before.specifies_revert(scope, *at),
            Step::RestoreFiles { scope, .. } => before.specifies_restore(scope),
            Step::Purge(scope) => before.former_keys(scope).iter().all(|key| before.versions_in(key).is_empty()),
            // The rule may also remove a marker that hides nothing.
            Step::Expire(key) => self.versions_in(key).len() != 1,
            // The write may replace a larger null version.
            Step::OverQuota { .. } => self.versions.as_ref().is_some_and(|versions| !versions.is_suspended),
            _ => true,
        }
    }

    /// Returns true if `scope` has no versions, or is one file that was replaced or deleted and lost no saved version.
    fn specifies_restore(&self, scope: &str) -> bool {
        let (backup, versions) = (self.file_backup.as_ref().unwrap(), self.versions_in(scope));
        if is_directory(scope) || !scope.starts_with(VERSIONED) {
            return !scope.is_empty() && !scope.starts_with(VERSIONED);
        }
        self.files.get(scope).is_none_or(|file| file.bytes != backup.files[scope].bytes)
            && backup.versions_in(scope).iter().all(|(_, saved, _)| versions.iter().any(|(_, kept, _)| kept == saved))
    }

    /// Returns true if each versioned file in `scope` is untouched since `at`, or has other contents and has not moved.
    fn specifies_revert(&self, scope: &str, at: Point) -> bool {
        within(&self.files, scope).iter().filter(|(key, _)| !is_directory(key)).all(|(key, file)| {
            let is_untouched = self.changed_keys.get(&at).is_some_and(|changed| !changed.contains(key));
            let is_same = self.points[&at].get(key).is_some_and(|past| past.bytes == file.bytes);
            let mut names = self.former_keys.get(key).into_iter().flatten().chain([key]);
            let may_have_moved = is_directory(scope) && self.former_keys.contains_key(key);
            is_untouched || !(is_same || may_have_moved) || !names.any(|name| name.starts_with(VERSIONED))
        })
    }
}

/// Returns the interface through which `step` writes `key`. A rename or an undo counts as a command.
fn writer(step: &Step, key: &str) -> Option<Via> {
    let (via, scope) = match step {
        Step::Write { via, key: scope, .. } | Step::Copy { via, to: scope, .. } => (*via, scope),
        Step::Edit { key: scope, .. } => (Via::Mount, scope),
        Step::PostForm { key: scope, .. } | Step::CompleteUpload(scope) => (Via::S3, scope),
        Step::Overwrite { key: scope, .. }
        | Step::PutTree { directory: scope, .. }
        | Step::CopyScope { to: scope, .. }
        | Step::Rename { to: scope, .. } => (Via::Command, scope),
        Step::Undo { key: undone, moved_to, .. } => (Via::Command, moved_to.as_ref().unwrap_or(undone)),
        _ => return None,
    };
    key.starts_with(scope.as_str()).then_some(via)
}
