//! The modes, owners and settings that outlast a change. None becomes more open unless a step requests it.

use super::{File, Model, Tree, within};
use crate::model::step::{bucket_of, is_directory, parents};

impl File {
    pub(super) fn with_access_of(self, other: &Self) -> Self {
        Self { mode: other.mode, has_other_owner: other.has_other_owner, ..self }
    }

    /// Returns the file with the owner of the most private of `parts`, and the permissions that all have.
    pub(super) fn with_strictest_access<'a>(self, parts: impl Iterator<Item = &'a Self> + Clone) -> Self {
        let strictest = parts.clone().min_by_key(|part| (part.mode & 0o077).count_ones()).unwrap();
        Self { mode: parts.fold(0o777, |mode, part| mode & part.mode), ..self.with_access_of(strictest) }
    }
}

impl Model {
    /// Returns `new` with the mode and owner of the file that it replaces under `key`.
    pub(super) fn kept(&self, key: &str, new: File) -> File {
        match self.files.get(key) {
            Some(old) if !old.is_link && !new.is_link => new.with_access_of(old),
            _ => new,
        }
    }

    /// Like [`Self::kept`], without the permissions that `new` lacks.
    pub(super) fn narrowed(&self, key: &str, new: File) -> File {
        let (mode, kept) = (new.mode, self.kept(key, new));
        File { mode: kept.mode & mode, ..kept }
    }

    /// Returns whether `key` is a directory with other keys than its marker.
    pub(in crate::model) fn has_files(&self, key: &str) -> bool {
        is_directory(key) && within(&self.files, key).keys().any(|other| other != key)
    }

    /// Returns whether `key` is a private directory in a bucket, and a file in it has versions.
    fn protects_versions(&self, key: &str) -> bool {
        let is_private = self.files.get(key).is_some_and(|marker| marker.mode & 0o055 != 0o055);
        is_directory(key) && key != bucket_of(key) && is_private && !self.versions_in(key).is_empty()
    }

    /// Deletes `key` through S3, where a marker goes with the last key of its directory, or with its last version.
    pub(super) fn remove_object(&mut self, key: &str) {
        if self.has_files(key) || self.protects_versions(key) {
            self.set(key, self.files[key].clone());
            self.deferred.insert(key.to_owned());
            return;
        }
        self.remove(key);
        self.remove_deferred_parent(key);
    }

    pub(super) fn remove_deferred_parent(&mut self, key: &str) {
        let is_due = |it: &&str| self.deferred.contains(*it) && !self.has_files(it) && !self.protects_versions(it);
        if let Some(parent) = parents(key).last().filter(is_due) {
            self.remove(parent);
        }
    }

    /// Deletes all keys of `directory` through S3, except a bucket's marker.
    pub(super) fn remove_objects(&mut self, directory: &str) {
        let kept: Vec<String> =
            within(&self.files, directory).into_keys().filter(|it| self.protects_versions(it)).collect();
        self.remove_where(directory, |key| key != bucket_of(key) && !kept.iter().any(|marker| marker == key));
        for marker in &kept {
            self.remove_object(marker);
        }
    }

    /// Returns whether a revert to `past` might have to delete a bucket with settings, but keep files in it.
    pub(super) fn ends_settings_of_files(&self, scope: &str, past: &Tree) -> bool {
        let has_settings = |bucket: &String| {
            self.settings.get(bucket).is_some_and(|settings| !settings.is_empty()) || self.versions.is_some()
        };
        let mut buckets =
            within(&self.files, scope).into_keys().filter(|key| is_directory(key) && bucket_of(key) == key);
        buckets.any(|bucket| has_settings(&bucket) && !past.contains_key(&bucket) && !within(past, &bucket).is_empty())
    }
}
