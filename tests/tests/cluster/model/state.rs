//! The model: the state that the documentation promises after each step. It does no I/O.

mod access;
mod queue;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;

use super::step::{Edit, Point, Setting, Step, Via, is_directory, parents};
use queue::Queue;
pub(super) use queue::regular_contents;
pub(super) use versions::Version;
use versions::Versions;

/// An empty file that no step removes. Locking it brings the mount up to date (S78).
pub(super) const SENTINEL: &str = "sentinel";
pub(super) const LINK_TARGET: &str = "elsewhere";
/// The length of the hole in [`Step::PutTree`].
pub(super) const HOLE_BYTES: usize = 256 << 10;
/// Contents up to this size exist only on the masters.
const INLINE_BYTES: usize = 4096;

/// A file, a link or a directory's marker.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct File {
    pub(super) bytes: Bytes,
    pub(super) mode: u32,
    pub(super) has_other_owner: bool,
    pub(super) is_link: bool,
    /// The S3 write whose `ETag` and metadata the file must have.
    pub(super) object: Option<u64>,
    pub(super) tag: Option<u64>,
}

impl File {
    fn new(bytes: Bytes, mode: u32) -> Self {
        Self { bytes, mode, ..Self::default() }
    }

    pub(super) fn empty(mode: u32) -> Self {
        Self::new(Bytes::new(), mode)
    }

    fn link() -> Self {
        Self { is_link: true, ..Self::new(LINK_TARGET.into(), 0o777) }
    }

    fn object(bytes: Bytes, object: Option<u64>) -> Self {
        Self { object, ..Self::new(bytes, 0o644) }
    }

    fn edited(&self, edit: Edit) -> Self {
        let mut bytes = self.bytes.to_vec();
        let mut write = |offset: usize, new: &[u8]| {
            bytes.extend_from_slice(&vec![0; (offset + new.len()).saturating_sub(bytes.len())]);
            bytes[offset..offset + new.len()].copy_from_slice(new);
        };
        match edit {
            Edit::WriteAt(offset, data) => write(offset, &data.bytes()),
            Edit::Append(data) => write(self.bytes.len(), &data.bytes()),
            Edit::Punch { offset, length } => write(offset, &vec![0; length]),
            Edit::Resize(length) => {
                write(length, &[]);
                bytes.truncate(length);
            }
        }
        Self { bytes: bytes.into(), object: None, ..*self }
    }
}

pub(super) type Tree = BTreeMap<String, File>;

/// Returns the entries of `tree` in `scope`.
pub(super) fn within(tree: &Tree, scope: &str) -> Tree {
    tree.iter().filter(|(key, _)| key.starts_with(scope)).map(|(key, file)| (key.clone(), file.clone())).collect()
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Upload {
    pub(super) id: u64,
    pub(super) parts: BTreeMap<usize, Bytes>,
    /// The mode and owner of each part.
    access: BTreeMap<usize, File>,
}

impl Upload {
    pub(super) fn length(&self) -> usize {
        self.parts.values().map(Bytes::len).sum()
    }
}

#[derive(Clone, Default)]
pub(super) struct Model {
    pub(super) files: Tree,
    /// The open uploads, by the key of their object.
    pub(super) uploads: BTreeMap<String, Upload>,
    /// The states that must be exact.
    pub(super) points: BTreeMap<Point, Tree>,
    /// The settings of each key. `false` means that one may exist, after a step that wrote or restored the same bytes.
    pub(super) settings: BTreeMap<String, BTreeMap<Setting, bool>>,
    /// The settings that each key has ever had, which may return with it.
    former_settings: BTreeSet<(String, Setting)>,
    pub(super) quotas: BTreeSet<String>,
    /// The one entry of the key-value store.
    pub(super) value: Option<String>,
    pub(super) has_history: bool,
    /// The files that `undelete` brings back.
    pub(super) deleted: Tree,
    /// The state just before each key's last deletion.
    before_deletion: BTreeMap<String, Rc<Tree>>,
    /// Absent keys that kept only some of their versions, so that `undelete` may or may not find them.
    pub(super) partly_dropped: BTreeSet<String>,
    /// An upper bound of the size of each key's former versions.
    pub(super) history_bytes: BTreeMap<String, usize>,
    /// The keys from which files were renamed to each key, directly or not.
    former_keys: BTreeMap<String, BTreeSet<String>>,
    pub(super) file_backup: Option<Rc<Model>>,
    pub(super) master_backup: Option<Rc<Model>>,
    /// The keys whose last change since the backup of the masters may have reached only the masters.
    pub(super) unrecoverable: BTreeSet<String>,
    /// All contents that any file has had.
    pub(super) all_contents: Vec<Bytes>,
    /// `None` while no bucket has versioning.
    pub(super) versions: Option<Versions>,
    /// The keys that may have changed since each point. For a point that is missing, all may have.
    changed_keys: BTreeMap<Point, BTreeSet<String>>,
    /// The contents that may have a stored `ETag` although S3 did not write them: copied or restored ones.
    contents_with_etags: Vec<Bytes>,
    /// Whether any file may have moved between pools, which also stores its `ETag`.
    pub(super) has_pools: bool,
    pub(super) queue: Option<Queue>,
    /// The markers that S3 has deleted while their directories had files.
    deferred: BTreeSet<String>,
    /// Set by a step whose versions the model cannot predict. The generator discards such steps.
    pub(super) is_unspecified: bool,
}

impl Model {
    pub(super) fn new() -> Self {
        Self { files: Tree::from([(SENTINEL.to_owned(), File::empty(0o600))]), has_history: true, ..Self::default() }
    }

    pub(super) fn apply(&mut self, step: &Step) {
        let before = self.clone();
        self.change(step);
        if before.versions.is_some() {
            self.follow_files(step, &before);
        }
        self.follow_in_queue(step, &before);
    }

    #[expect(clippy::too_many_lines, reason = "it has one arm for each step")]
    fn change(&mut self, step: &Step) {
        match step {
            Step::Write { via: Via::S3, key, data, .. } => {
                self.write(key, self.kept(key, File::object(data.bytes(), Some(data.id))));
            }
            Step::Write { key, data, mode, .. } => {
                self.write(key, self.kept(key, File { tag: self.tag_of(key), ..File::new(data.bytes(), *mode) }));
            }
            Step::Overwrite { key, data, .. } => {
                self.contents_with_etags.push(data.bytes());
                self.write(key, File { bytes: data.bytes(), object: None, ..self.files[key].clone() });
            }
            Step::PutMarker { key, .. } => self.set(key, self.files[key].clone()),
            Step::PostForm { key, data } => {
                let file = File { tag: Some(data.id), ..File::object(data.bytes(), Some(data.id)) };
                self.write(key, self.kept(key, file));
            }
            Step::Tag { key, tag } => self.set(key, File { tag: *tag, ..self.files[key].clone() }),
            Step::PutTree { directory, data } => {
                let bytes = [Bytes::from(vec![0; HOLE_BYTES]), data.bytes()].concat();
                self.set(directory, self.narrowed(directory, File::empty(0o700)));
                let key = format!("{directory}a");
                self.set(&key, self.narrowed(&key, File { tag: self.tag_of(&key), ..File::new(bytes.into(), 0o600) }));
                self.set(&format!("{directory}b"), File::link());
            }
            Step::Edit { key, edit } => self.edit(key, *edit),
            Step::Symlink(key) => self.set(key, File::link()),
            Step::Copy { via, from, to } => self.copy(*via, from, to),
            Step::CopyScope { from, to, at } => self.copy_scope(from, to, *at),
            Step::Rename { from, to, .. } => self.rename(from, to),
            Step::SetAccess { key, mode, has_other_owner } => {
                let file = self.files.get(key).cloned().unwrap_or_default();
                self.set(key, File { mode: *mode, has_other_owner: *has_other_owner, ..file });
            }
            Step::MakeDirectory { key, mode } => self.set(key, File::empty(*mode)),
            Step::CreateBucket(bucket) => self.set(bucket, File::empty(0o755)),
            Step::DeleteBucket(bucket) => {
                self.remove(bucket);
                self.uploads.retain(|key, _| !key.starts_with(bucket));
            }
            Step::Configure { key, setting, is_set } => self.configure(key, *setting, *is_set),
            Step::Remove { via: Via::S3, key } => self.remove_object(key),
            Step::Remove { key, .. } | Step::Expire(key) => self.remove(key),
            Step::RemoveTree { via: Via::S3, directory } => self.remove_objects(directory),
            Step::RemoveTree { directory, .. } => self.remove_where(directory, |_| true),
            Step::Purge(scope) => self.purge(scope),
            Step::Undelete { scope, at } => self.undelete(scope, *at),
            Step::Revert { scope, at } => {
                let past = self.points[at].clone();
                self.is_unspecified |= self.ends_settings_of_files(scope, &past);
                self.remove_where(scope, |key| !past.contains_key(key));
                self.restore_versions(&within(&past, scope), &past);
            }
            Step::StartUpload { key, id } => {
                self.uploads.insert(key.clone(), Upload { id: *id, parts: BTreeMap::new(), access: BTreeMap::new() });
            }
            Step::UploadPart { key, index, data } => self.set_part(key, *index, File::object(data.bytes(), None)),
            Step::CopyPart { key, index, from } => self.set_part(key, *index, self.files[from].clone()),
            Step::CompleteUpload(key) => {
                let Upload { id, parts, access } = self.uploads.remove(key).unwrap();
                let file = File::object(parts.into_values().collect::<Vec<_>>().concat().into(), Some(id));
                self.write(key, self.kept(key, file.with_strictest_access(access.values())));
                if !self.files[key].bytes.is_empty() {
                    self.unrecoverable.remove(key);
                }
            }
            Step::AbortUpload(key) => drop(self.uploads.remove(key)),
            Step::Record(point) => self.record(*point),
            Step::SetVersioning { change, .. } => self.set_versioning(*change),
            Step::ChangeVersion { key, serial, change, .. } => self.change_version(key, *serial, *change),
            Step::DestroyVersions => self.destroy_versions(),
            Step::DeleteSnapshot(point) => self.delete_snapshot(*point),
            Step::SetHistory(true) => self.has_history = true,
            Step::SetHistory(false) => self.end_history(),
            Step::SetQuota(prefix) => drop(self.quotas.replace(prefix.clone())),
            Step::RemoveQuota(prefix) => drop(self.quotas.take(prefix)),
            Step::OverQuota { step, .. } => {
                // The nodes cannot know that the masters refused a commit, so adoption may still offer it.
                let mut refused = self.clone();
                refused.apply(step);
                self.unrecoverable.extend(refused.files.into_keys().filter(|key| !self.files.contains_key(key)));
                self.all_contents = refused.all_contents;
            }
            Step::SetValue { text, appends } => {
                self.value = Some(self.value.take().filter(|_| *appends).unwrap_or_default() + text);
            }
            Step::BackUpFiles => self.file_backup = Some(Rc::new(self.clone())),
            Step::RestoreFiles { scope, overwrites } => self.restore_files(scope, *overwrites),
            Step::BackUpMasters => {
                self.unrecoverable.clear();
                self.master_backup = Some(Rc::new(self.clone()));
            }
            Step::LoseMasters => self.lose_masters(),
            Step::Undo { key, before, moved_to } => self.undo(key, *before, moved_to.as_deref()),
            Step::LockSnapshot(_)
            | Step::Recode { .. }
            | Step::Refused(_)
            | Step::Queue(_)
            | Step::Pools(_)
            | Step::Elect
            | Step::ShiftClock { .. }
            | Step::RunShortOfSpace(_)
            | Step::SetLayout(_)
            | Step::PruneBackups
            | Step::Verify
            | Step::VerifyPoint(_)
            | Step::Settle => {}
        }
    }

    pub(super) fn snapshots(&self) -> impl Iterator<Item = (&Point, &Tree)> {
        self.points.iter().filter(|(point, _)| matches!(point, Point::Snapshot(_)))
    }

    /// Returns true if a snapshot has a key in `scope`.
    pub(super) fn is_held(&self, scope: &str) -> bool {
        self.snapshots().any(|(_, tree)| tree.keys().any(|key| key.starts_with(scope)))
    }

    /// Returns the keys outside `scope` that may lose versions when it is purged.
    pub(super) fn former_keys(&self, scope: &str) -> BTreeSet<String> {
        let renamed = self.former_keys.iter().filter(|(key, _)| key.starts_with(scope));
        renamed.flat_map(|(_, former)| former).filter(|key| !key.starts_with(scope)).cloned().collect()
    }

    /// Returns an upper bound of the data that files, versions, snapshots and uploads refer to.
    pub(super) fn referenced_bytes(&self) -> usize {
        let files = self.snapshots().flat_map(|(_, tree)| tree.values()).chain(self.files.values());
        let others = self.uploads.values().map(Upload::length).chain(self.history_bytes.values().copied());
        let noncurrent = self.noncurrent_files("").into_iter().map(|file| file.bytes.len());
        files.map(|file| file.bytes.len()).chain(others).chain(noncurrent).sum()
    }

    /// Returns the files that `undelete` restores in `scope`, without their parents.
    pub(super) fn undeletable(&self, scope: &str, at: Option<Point>) -> Tree {
        let mut files = within(at.map_or(&self.deleted, |point| &self.points[&point]), scope);
        files.retain(|key, _| !self.files.contains_key(key));
        files
    }

    /// Returns true if the result of `undelete` without `--at` is determined: no key has lost a part of its history,
    /// and each missing parent either never had a marker, or lost it unchanged with or after the files.
    pub(super) fn determines_undelete(&self, scope: &str) -> bool {
        let is_determined = |key: &str, parent: &str| match self.deleted.get(parent) {
            _ if self.files.contains_key(parent) => true,
            None => !self.history_bytes.contains_key(parent),
            marker => self.before_deletion[key].get(parent) == marker,
        };
        !self.partly_dropped.iter().any(|key| key.starts_with(scope) || scope.starts_with(key))
            && within(&self.deleted, scope).keys().all(|key| parents(key).all(|parent| is_determined(key, parent)))
    }

    /// Returns the tag that a write outside S3 keeps, like any extended attribute (S76).
    fn tag_of(&self, key: &str) -> Option<u64> {
        self.files.get(key)?.tag
    }

    fn record(&mut self, point: Point) {
        self.points.insert(point, self.files.clone());
        self.changed_keys.insert(point, BTreeSet::new());
    }

    fn keep_version(&mut self, key: &str) {
        for changed in self.changed_keys.values_mut() {
            changed.insert(key.to_owned());
        }
        if let Some(file) = self.files.get(key).filter(|_| self.has_history) {
            *self.history_bytes.entry(key.to_owned()).or_default() += file.bytes.len();
        }
    }

    /// Ends the current version of `key`, and returns it.
    fn end_version(&mut self, key: &str) -> Option<File> {
        self.settings.remove(key);
        self.deferred.remove(key);
        self.keep_version(key);
        if let Some(queue) = &mut self.queue {
            queue.touched.insert(key.to_owned());
        }
        self.unrecoverable.insert(key.to_owned());
        if !self.has_history && self.is_held(key) {
            self.partly_dropped.insert(key.to_owned());
        }
        self.files.remove(key)
    }

    fn set(&mut self, key: &str, file: File) {
        let is_same = self.files.get(key).is_some_and(|old| old.bytes == file.bytes);
        let mut kept = self.settings.remove(key).filter(|_| is_same).unwrap_or_default();
        for is_certain in kept.values_mut() {
            *is_certain &= is_directory(key);
        }
        self.end_version(key);
        self.settings.insert(key.to_owned(), kept);
        self.deleted.remove(key);
        self.partly_dropped.remove(key);
        self.all_contents.push(file.bytes.clone());
        self.files.insert(key.to_owned(), file);
    }

    /// Sets a file whose commit also reaches the nodes, unless it is inline.
    fn write(&mut self, key: &str, file: File) {
        self.set(key, file);
        if self.files[key].bytes.len() > INLINE_BYTES {
            self.unrecoverable.remove(key);
        }
    }

    fn edit(&mut self, key: &str, edit: Edit) {
        let file = self.files[key].edited(edit);
        match edit {
            Edit::WriteAt(_, data) | Edit::Append(data)
                if data.length > INLINE_BYTES && !self.unrecoverable.contains(key) =>
            {
                self.write(key, file);
            }
            _ => self.set(key, file),
        }
    }

    fn copy(&mut self, via: Via, from: &str, to: &str) {
        let source = self.files[from].clone();
        let has_other_owner = self.files.get(to).is_some_and(|file| file.has_other_owner);
        if via == Via::S3 {
            self.contents_with_etags.push(source.bytes.clone());
            self.set(to, self.kept(to, source.clone()));
            // A large object that S3 wrote has data on the nodes, so its copy is recorded there too.
            if source.object.is_some() && self.files[to].bytes.len() > INLINE_BYTES {
                self.unrecoverable.remove(to);
            }
        } else {
            self.set(to, File { has_other_owner, object: None, tag: self.tag_of(to), ..source });
        }
    }

    fn copy_scope(&mut self, from: &str, to: &str, at: Option<Point>) {
        for (key, file) in within(at.map_or(&self.files, |point| &self.points[&point]), from) {
            let key = key.replacen(from, to, 1);
            self.set(&key, self.narrowed(&key, file));
        }
    }

    fn rename(&mut self, from: &str, to: &str) {
        for (old, file) in within(&self.files, from) {
            let new = old.replacen(from, to, 1);
            self.end_version(&old);
            self.set(&new, file);
            let earlier = self.former_keys.get(&old).cloned().unwrap_or_default();
            self.former_keys.entry(new).or_default().extend(earlier.into_iter().chain([old]));
        }
    }

    fn remove(&mut self, key: &str) {
        self.remove_where(key, |other| other == key);
    }

    fn remove_where(&mut self, scope: &str, is_selected: impl Fn(&str) -> bool) {
        let before = Rc::new(self.files.clone());
        for key in before.keys().filter(|key| key.starts_with(scope) && is_selected(key)) {
            if let Some(file) = self.end_version(key).filter(|_| self.has_history) {
                self.deleted.insert(key.clone(), file);
                self.before_deletion.insert(key.clone(), Rc::clone(&before));
            }
        }
    }

    fn purge(&mut self, scope: &str) {
        self.remove_where(scope, |_| true);
        let mut partly = self.former_keys(scope);
        partly.extend(self.snapshots().flat_map(|(_, tree)| within(tree, scope).into_keys()));
        self.deleted.retain(|key, _| !key.starts_with(scope) && !partly.contains(key));
        self.history_bytes.retain(|key, _| !key.starts_with(scope) || partly.contains(key));
        self.partly_dropped.retain(|key| !key.starts_with(scope));
        // A purged marker leaves a gap while keys below it remain.
        let is_related = |one: &str, other: &str| {
            one == other
                || parents(one).any(|parent| parent == other)
                || (one.starts_with(scope) && other.starts_with(one))
        };
        self.points.retain(|point, tree| {
            matches!(point, Point::Snapshot(_)) || {
                let is_exact = !tree.keys().any(|key| partly.iter().any(|other| is_related(key, other)));
                tree.retain(|key, _| !key.starts_with(scope));
                is_exact
            }
        });
        self.partly_dropped.extend(partly.into_iter().filter(|key| !self.files.contains_key(key)));
    }

    fn undelete(&mut self, scope: &str, at: Option<Point>) {
        let source = at.map_or(&self.deleted, |point| &self.points[&point]).clone();
        self.restore_versions(&self.undeletable(scope, at), &source);
    }

    /// Brings `files` back from the history, where they and their missing buckets may have settings.
    fn restore_versions(&mut self, files: &Tree, source: &Tree) {
        let before = self.files.clone();
        // The commands refuse a directory that was created again with a more open mode. The model has no identities.
        let is_opened = |key: &String, parent: &str| {
            let was = [source.get(parent), self.before_deletion.get(key).and_then(|tree| tree.get(parent))];
            let now = before.get(parent).filter(|_| !files.contains_key(parent));
            now.is_some_and(|now| was.into_iter().flatten().any(|was| now.mode & !was.mode & 0o055 != 0))
        };
        self.is_unspecified |= files.keys().any(|key| parents(key).any(|parent| is_opened(key, parent)));
        self.bring_back(files, source);
        for (key, setting) in &self.former_settings {
            if files.contains_key(key) || (self.files.contains_key(key) && !before.contains_key(key)) {
                self.settings.entry(key.clone()).or_default().entry(*setting).or_insert(false);
            }
        }
    }

    /// Restores `files`, and the markers that their parents have in `source` and lack now.
    fn bring_back(&mut self, files: &Tree, source: &Tree) {
        for (key, file) in files {
            self.bring_back_parents(key, source);
            self.set(key, file.clone());
        }
    }

    fn bring_back_parents(&mut self, key: &str, source: &Tree) {
        for parent in parents(key) {
            if let Some(marker) = source.get(parent).filter(|_| !self.files.contains_key(parent)) {
                self.set(parent, marker.clone());
            }
        }
    }

    fn configure(&mut self, key: &str, setting: Setting, is_set: bool) {
        if !is_directory(key) {
            self.keep_version(key);
        }
        let settings = self.settings.entry(key.to_owned()).or_default();
        settings.remove(&setting);
        settings.extend(is_set.then_some((setting, true)));
        self.former_settings.extend(is_set.then(|| (key.to_owned(), setting)));
    }

    /// Moves the file back, and restores whatever the change replaced.
    fn undo(&mut self, key: &str, before: Point, moved_to: Option<&str>) {
        if let Some(moved_to) = moved_to {
            self.rename(moved_to, key);
        }
        for key in moved_to.into_iter().chain([key]) {
            self.change(&Step::Revert { scope: key.to_owned(), at: before });
        }
    }

    fn set_part(&mut self, key: &str, index: usize, source: File) {
        let upload = self.uploads.get_mut(key).unwrap();
        upload.access.insert(index, File::default().with_access_of(&source));
        upload.parts.insert(index, source.bytes);
    }

    /// While the history is on, the snapshot's versions stay for its period, even if they ended while it was off.
    fn delete_snapshot(&mut self, point: Point) {
        let held = self.points.remove(&point).filter(|_| self.has_history).unwrap_or_default();
        for (key, file) in held.into_iter().filter(|(_, file)| !file.bytes.is_empty()) {
            *self.history_bytes.entry(key).or_default() += file.bytes.len();
        }
    }

    fn end_history(&mut self) {
        self.has_history = false;
        self.deleted.clear();
        self.history_bytes.clear();
        self.points.retain(|point, _| matches!(point, Point::Snapshot(_)));
        let held = self.points.values().flat_map(Tree::keys);
        self.partly_dropped = held.filter(|key| !self.files.contains_key(*key)).cloned().collect();
    }

    fn restore_files(&mut self, scope: &str, overwrites: bool) {
        let backup = self.file_backup.clone().unwrap();
        if self.versions.is_none() {
            self.versions.clone_from(&backup.versions);
        }
        let mut files = within(&backup.files, scope);
        files.retain(|key, _| overwrites || !self.files.contains_key(key));
        self.bring_back(&files, &backup.files);
        self.contents_with_etags.extend(files.values().map(|file| file.bytes.clone()));
        // The parents return even if every selected file exists.
        self.bring_back_parents(scope, &backup.files);
        for key in files.keys() {
            self.settings.insert(key.clone(), backup.settings.get(key).cloned().unwrap_or_default());
            self.withhold_public_access(key);
        }
        if scope.is_empty() && overwrites && backup.value.is_some() {
            self.value.clone_from(&backup.value);
        }
    }

    /// After a restore, a key has a public ACL or a policy only if it has kept them.
    fn withhold_public_access(&mut self, key: &str) {
        for (setting, is_certain) in self.settings.get_mut(key).into_iter().flatten() {
            *is_certain &= !matches!(setting, Setting::PublicAcl | Setting::Policy);
        }
    }

    /// Files and versions stay as they are. Snapshots and uploads remain if they are unchanged since the backup.
    fn lose_masters(&mut self) {
        let backup = self.master_backup.take().unwrap();
        self.quotas.clone_from(&backup.quotas);
        for key in self.files.clone().keys() {
            self.withhold_public_access(key);
        }
        self.changed_keys.clear();
        self.contents_with_etags.clone_from(&self.all_contents);
        self.points.retain(|point, _| backup.points.contains_key(point));
        self.uploads.retain(|key, upload| backup.uploads.get(key) == Some(&*upload));
        self.end_history();
    }
}
