//! Turns a seed into steps that are valid in the model.
//!
//! There are few keys, and most steps act on the key of the previous step or on a directory above it, so that the
//! features meet.

mod access;
mod pools;
mod queue;
mod versions;

use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::state::{Model, SENTINEL, Tree, within};
use super::step::{Data, Edit, MASTERS, Mode, Point, Setting, Step, Via, bucket_of, is_directory, parents};

const BUCKETS: [&str; 2] = ["one/", "two/"];
const SUBDIRECTORIES: [&str; 4] = ["one/d/", "one/e/", "two/d/", "two/e/"];
/// Empty, inline, less than a row, whole rows, and many rows.
const LENGTHS: [usize; 8] = [0, 900, 5000, 40_000, 65_536, 150_001, 300_000, 700_000];
const FILE_MODES: [u32; 4] = [0o600, 0o640, 0o644, 0o755];
const DIRECTORY_MODES: [u32; 4] = [0o700, 0o700, 0o750, 0o775];
/// Their rows differ in size.
const LAYOUTS: [&str; 2] = ["1+1", "2+1"];
const INTERFACES: [Via; 3] = [Via::Command, Via::Mount, Via::S3];
/// The smallest size of a part other than the last.
const FULL_PART_BYTES: usize = 5 << 20;
const YEAR_SECONDS: i64 = 365 * 86_400;
const CLOCK_OFFSETS: [i64; 4] = [-YEAR_SECONDS, -7200, 7200, YEAR_SECONDS];
/// A gateway refuses the signatures of clients whose clocks differ by much more.
const MAX_GATEWAY_OFFSET: i64 = 600;
const MAX_SNAPSHOTS: usize = 2;
/// Number of draws before the backup of the masters, between the backup and their loss, and afterwards.
const DRAWS_PER_PHASE: usize = 18;

/// Adds some steps, or returns `None` if the state does not allow them.
type Draw = fn(&mut Generator) -> Option<()>;

/// The draws with their weights.
const DRAWS: [(usize, Draw); 40] = [
    (6, Generator::write),
    (1, Generator::put_tree),
    (2, Generator::post_form),
    (3, Generator::tag),
    (5, Generator::edit),
    (3, Generator::copy),
    (4, Generator::copy_scope),
    (3, Generator::rename),
    (2, Generator::set_access),
    (3, Generator::remove),
    (2, Generator::remove_tree),
    (2, Generator::purge),
    (5, Generator::undelete),
    (5, Generator::revert),
    (3, Generator::recode),
    (7, Generator::upload),
    (4, Generator::record),
    (2, Generator::verify_point),
    (2, Generator::quota),
    (2, Generator::back_up_files),
    (4, Generator::restore_files),
    (3, Generator::accident),
    (3, Generator::administer),
    (6, Generator::configure),
    (1, Generator::expire),
    (4, Generator::undo),
    (3, Generator::wrong_clock),
    (1, Generator::shortage),
    (1, Generator::locked_snapshot),
    (1, Generator::elect),
    (2, Generator::suspension),
    (1, Generator::default_retention),
    (6, Generator::destroy_version),
    (4, Generator::lock_version),
    (3, Generator::use_version),
    (1, Generator::repeat_deletion),
    (3, Generator::overwrite),
    (2, Generator::put_marker),
    (3, Generator::remove_marker),
    (2, Generator::rename_bucket),
];

pub(super) fn steps(seed: u64) -> Vec<Step> {
    let mut generator = Generator {
        rng: StdRng::seed_from_u64(seed),
        model: Model::new(),
        steps: Vec::new(),
        focus: "one/d/a".to_owned(),
        last_id: 0,
        undoes_trees: !seed.is_multiple_of(3),
        retention_mode: Mode::Governance,
    };
    generator.model.has_pools = seed % 3 == 2;
    generator.phases();
    generator.ending();
    if generator.undoes_trees {
        generator.compliance();
    }
    assert!(!generator.model.is_unspecified, "seed {seed} has a step with an unspecified result");
    let Generator { steps, mut rng, undoes_trees, model, .. } = generator;
    let steps = if undoes_trees { queue::interleave(steps, &mut rng) } else { steps };
    if model.has_pools { pools::interleave(&steps, &mut rng) } else { steps }
}

struct Generator {
    rng: StdRng,
    model: Model,
    steps: Vec<Step>,
    /// The file key that was drawn last.
    focus: String,
    last_id: u64,
    /// Whether to use `cp`, `rm -r`, `revert -r`, `undelete --at`, `undo`, versioning, locks, queues and faults.
    undoes_trees: bool,
    /// The strictest mode that is drawn.
    retention_mode: Mode,
}

impl Generator {
    fn phases(&mut self) {
        for _ in 0..4 {
            self.write();
        }
        self.open_with_access();
        let large_phase = self.pick([0, 1, 1, 2]);
        for phase in 0..3 {
            if self.undoes_trees {
                self.open_phase(phase);
            }
            let early = self.rng.random_range(DRAWS_PER_PHASE / 2..=DRAWS_PER_PHASE);
            self.draw(early);
            if large_phase == Some(phase) {
                self.large_upload();
            }
            self.draw(DRAWS_PER_PHASE - early);
            match phase {
                0 => self.extend([Step::Verify, Step::BackUpMasters]),
                1 => self.extend([Step::BackUpFiles, Step::LoseMasters, Step::SetHistory(true)]),
                _ => self.extend([Step::Settle, Step::Verify]),
            }
        }
        if self.undoes_trees {
            self.ensure_undo();
        }
    }

    /// Draws an undo if the seed has none yet, because the holder of a lease must see one.
    fn ensure_undo(&mut self) {
        while !self.steps.iter().any(|step| matches!(step, Step::Undo { .. })) {
            if !self.model.has_history {
                self.push(Step::SetHistory(true));
            }
            if !self.attempt(Self::undo) {
                self.write();
            }
        }
    }

    /// Purges everything, restores it from a backup, leaves most of its data dead, and deletes it.
    fn ending(&mut self) {
        let model = self.model.clone();
        self.extend([Step::BackUpFiles]);
        self.extend(model.snapshots().flat_map(|(point, _)| [Step::VerifyPoint(*point), Step::DeleteSnapshot(*point)]));
        self.extend(model.uploads.into_keys().map(Step::AbortUpload));
        if self.undoes_trees {
            self.push(Step::DestroyVersions);
            self.extend(BUCKETS.map(|bucket| Step::Purge(bucket.to_owned())));
        } else {
            self.remove_all();
            self.extend(self.model.history_bytes.clone().into_keys().filter(|key| is_file(key)).map(Step::Purge));
        }
        let restore = Step::RestoreFiles { scope: String::new(), overwrites: true };
        self.extend([Step::Settle, restore, Step::SetHistory(false)]);
        let (key, data) = (self.any_key(), self.data(1 << 20));
        self.push(Step::Write { via: Via::Command, key, data, mode: 0o644 });
        for (key, file) in self.model.files.clone().into_iter().filter(|(_, file)| file.bytes.len() > 100_000) {
            self.make_parents(&key);
            self.push(Step::Edit { key, edit: Edit::Resize(file.bytes.len() / 4) });
        }
        self.extend([Step::Settle, Step::Verify]);
        self.remove_all();
        self.push(Step::Settle);
    }

    fn remove_all(&mut self) {
        if self.model.versions.is_some() {
            self.push(Step::DestroyVersions);
        }
        for bucket in BUCKETS.map(str::to_owned) {
            self.prepare(Via::S3, &bucket);
            if within(&self.model.files, &bucket).len() > 1 {
                self.push(Step::RemoveTree { via: Via::S3, directory: bucket.clone() });
            }
            self.push(Step::DeleteBucket(bucket));
        }
    }

    fn draw(&mut self, mut count: usize) {
        while count > 0 {
            let draw = self.pick(DRAWS.into_iter().flat_map(|(weight, draw)| vec![draw; weight])).unwrap();
            count -= usize::from(self.attempt(draw));
        }
    }

    /// Runs a draw. Discards its steps and returns false if it fails, or if the model cannot predict their result.
    fn attempt(&mut self, draw: Draw) -> bool {
        let (model, count) = (self.model.clone(), self.steps.len());
        let is_drawn = draw(self).is_some() && !self.model.is_unspecified;
        if !is_drawn {
            self.model = model;
            self.steps.truncate(count);
        }
        is_drawn
    }

    /// Adds a step. Always returns `Some`, so that a draw can end with it.
    #[expect(clippy::unnecessary_wraps, reason = "it is the result of each draw")]
    fn push(&mut self, step: Step) -> Option<()> {
        self.model.apply(&step);
        // A gateway ends the uploads of a vanished bucket at an unspecified time, so they are aborted beforehand.
        let stranded = self.model.uploads.extract_if(.., |key, _| !self.model.files.contains_key(bucket_of(key)));
        self.steps.extend(stranded.map(|(key, _)| Step::AbortUpload(key)));
        self.steps.push(step);
        Some(())
    }

    fn extend(&mut self, steps: impl IntoIterator<Item = Step>) {
        for step in steps {
            self.push(step);
        }
    }

    fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> Option<T> {
        choices.into_iter().choose(&mut self.rng)
    }

    fn id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn data(&mut self, min_length: usize) -> Data {
        Data { id: self.id(), length: self.pick(LENGTHS).unwrap().max(min_length) }
    }

    fn any_key(&mut self) -> String {
        if self.rng.random_bool(0.7) {
            let directory = self.pick(SUBDIRECTORIES.into_iter().chain(BUCKETS)).unwrap();
            self.focus = format!("{directory}{}", self.pick(["a", "b"]).unwrap());
        }
        self.focus.clone()
    }

    /// Picks a file or link of `tree`.
    fn key_in(&mut self, tree: &Tree) -> Option<String> {
        if !tree.contains_key(&self.focus) || self.rng.random_bool(0.4) {
            self.focus = self.pick(tree.keys().filter(|key| is_file(key)).cloned())?;
        }
        Some(self.focus.clone())
    }

    fn existing_key(&mut self) -> Option<String> {
        self.key_in(&self.model.files.clone())
    }

    fn regular_file(&mut self) -> Option<String> {
        self.existing_key().filter(|key| !self.is_link(key))
    }

    fn is_link(&self, key: &str) -> bool {
        self.model.files.get(key).is_some_and(|file| file.is_link)
    }

    /// Picks `key`, a directory above it, or the whole store.
    fn scope_around(&mut self, key: &str) -> String {
        self.pick(parents(key).chain([key, key, ""])).unwrap().to_owned()
    }

    /// Creates the bucket or the directories that `via` needs to change `key`.
    fn prepare(&mut self, via: Via, key: &str) {
        if via == Via::Mount {
            self.make_parents(key);
        } else if via == Via::S3 && !self.model.files.contains_key(bucket_of(key)) {
            self.push(Step::CreateBucket(bucket_of(key).to_owned()));
        }
    }

    /// Gives each parent a marker. The mount would otherwise add some of them by itself (S83, S89).
    fn make_parents(&mut self, key: &str) {
        for key in parents(key).map(str::to_owned) {
            let mode = self.pick(DIRECTORY_MODES).unwrap();
            if within(&self.model.files, &key).is_empty() {
                self.push(Step::MakeDirectory { key, mode });
            } else if !self.model.files.contains_key(&key) {
                self.push(Step::SetAccess { key, mode, has_other_owner: false });
            }
        }
    }

    fn write(&mut self) -> Option<()> {
        let (key, data, mode) = (self.any_key(), self.data(0), self.pick(FILE_MODES)?);
        let via = self.pick(INTERFACES).filter(|via| *via != Via::Mount || !self.is_link(&key))?;
        self.prepare(via, &key);
        if via == Via::Mount && !self.model.files.contains_key(&key) && self.rng.random_bool(0.2) {
            return self.push(Step::Symlink(key));
        }
        self.push(Step::Write { via, key, data, mode })
    }

    fn put_tree(&mut self) -> Option<()> {
        let (directory, data) = (self.pick(SUBDIRECTORIES)?.to_owned(), self.data(1));
        self.focus = format!("{directory}a");
        self.push(Step::PutTree { directory, data })
    }

    fn post_form(&mut self) -> Option<()> {
        let (key, data) = (self.any_key(), self.data(0));
        self.prepare(Via::S3, &key);
        self.push(Step::PostForm { key, data })
    }

    fn tag(&mut self) -> Option<()> {
        let key = self.regular_file()?;
        let tag = (self.model.files[&key].tag.is_none() || self.rng.random_bool(0.3)).then(|| self.id());
        self.prepare(Via::S3, &key);
        self.push(Step::Tag { key, tag })
    }

    fn edit(&mut self) -> Option<()> {
        let (key, data) = (self.regular_file()?, self.data(1));
        let size = self.model.files[&key].bytes.len();
        let offset = self.rng.random_range(0..=size / 2);
        let edit = match self.rng.random_range(0..8) {
            0 | 1 if size > 1 => Edit::Punch { offset: offset / 4, length: size * 3 / 4 },
            2 => Edit::Resize(offset),
            3 => Edit::Resize(size + data.length),
            4 => Edit::Append(data),
            5 => Edit::WriteAt(size + 200_000, data),
            _ => Edit::WriteAt(offset, data),
        };
        self.make_parents(&key);
        self.push(Step::Edit { key, edit })
    }

    fn copy(&mut self) -> Option<()> {
        let (via, from) = (self.pick([Via::Mount, Via::S3])?, self.regular_file()?);
        let to = Some(self.any_key()).filter(|to| *to != from && !self.is_link(to))?;
        self.prepare(via, &from);
        self.prepare(via, &to);
        self.push(Step::Copy { via, from, to })
    }

    fn copy_scope(&mut self) -> Option<()> {
        let at = self.point().filter(|_| self.rng.random());
        let tree = at.map_or(&self.model.files, |point| &self.model.points[&point]).clone();
        let key = self.key_in(&tree).filter(|_| self.undoes_trees)?;
        let (from, to) = if self.rng.random() {
            (key.clone(), self.any_key())
        } else {
            (parents(&key).nth(1)?.to_owned(), self.pick(SUBDIRECTORIES)?.to_owned())
        };
        self.focus = key.replacen(&from, &to, 1);
        if from == to { None } else { self.push(Step::CopyScope { from, to, at }) }
    }

    fn rename(&mut self) -> Option<()> {
        let (via, key) = (self.pick([Via::Command, Via::Mount])?, self.existing_key()?);
        let (from, to) = if self.rng.random() {
            (key.clone(), Some(self.any_key()).filter(|to| *to != key)?)
        } else {
            let to = self.pick(SUBDIRECTORIES).filter(|to| within(&self.model.files, to).is_empty())?;
            (parents(&key).nth(1)?.to_owned(), to.to_owned())
        };
        self.focus = key.replacen(&from, &to, 1);
        self.prepare(via, &key);
        self.prepare(via, &to);
        if self.model.quotas.contains(&from) && !self.model.quotas.contains(&to) {
            self.push(Step::Refused(Box::new(Step::Rename { via, from: from.clone(), to: to.clone() })));
            self.push(Step::SetQuota(to.clone()));
        }
        self.push(Step::Rename { via, from, to })
    }

    fn set_access(&mut self) -> Option<()> {
        let file = self.regular_file()?;
        let key = self.pick(parents(&file).chain([file.as_str()]))?.to_owned();
        let mode = self.pick(if is_directory(&key) { DIRECTORY_MODES } else { FILE_MODES })?;
        let has_other_owner = self.rng.random();
        self.push(Step::SetAccess { key, mode, has_other_owner })
    }

    fn remove(&mut self) -> Option<()> {
        let (via, key) = (self.pick(INTERFACES)?, self.existing_key()?);
        self.prepare(via, &key);
        self.push(Step::Remove { via, key })
    }

    /// Changes the ACL of an object, and a setting of its bucket.
    fn configure(&mut self) -> Option<()> {
        let key = self.existing_key()?;
        self.prepare(Via::S3, &key);
        for (key, setting) in [(bucket_of(&key).to_owned(), self.pick(Setting::ALL)?), (key, Setting::PublicAcl)] {
            let is_set = self.rng.random_bool(0.7);
            self.push(Step::Configure { key, setting, is_set });
        }
        Some(())
    }

    fn expire(&mut self) -> Option<()> {
        let key = self.existing_key()?;
        self.prepare(Via::S3, &key);
        self.push(Step::Expire(key))
    }

    fn remove_tree(&mut self) -> Option<()> {
        let via = self.pick(INTERFACES).filter(|via| *via != Via::Command || self.undoes_trees)?;
        let key = self.existing_key()?;
        let directory = self.pick(parents(&key))?.to_owned();
        for key in within(&self.model.files, &directory).keys() {
            self.prepare(via, key);
        }
        self.push(Step::RemoveTree { via, directory: directory.clone() });
        if self.model.files.contains_key(&directory) && self.rng.random() {
            self.push(Step::DeleteBucket(directory));
        }
        Some(())
    }

    fn purge(&mut self) -> Option<()> {
        let known = self.model.files.clone().into_iter().chain(self.model.deleted.clone()).collect();
        let key = self.key_in(&known)?;
        let scope = Some(self.scope_around(&key)).filter(|scope| self.undoes_trees && !scope.is_empty());
        self.push(Step::Purge(scope.unwrap_or(key)))
    }

    fn point(&mut self) -> Option<Point> {
        self.model.points.keys().copied().choose(&mut self.rng)
    }

    fn undelete(&mut self) -> Option<()> {
        let key = self.key_in(&self.model.deleted.clone())?;
        let (scope, at) = (self.scope_around(&key), self.point().filter(|_| self.undoes_trees && self.rng.random()));
        if (at.is_none() && !self.model.determines_undelete(&scope)) || self.model.undeletable(&scope, at).is_empty() {
            return None;
        }
        self.push(Step::Undelete { scope, at })
    }

    fn revert(&mut self) -> Option<()> {
        let at = self.point()?;
        let past = self.model.points[&at].clone();
        let key = self.key_in(&past)?;
        let scope = if self.undoes_trees { self.scope_around(&key) } else { key };
        if within(&past, &scope) == within(&self.model.files, &scope) {
            return None;
        }
        self.push(Step::Revert { scope, at })
    }

    /// Deletes a tree, and brings some of it back.
    fn accident(&mut self) -> Option<()> {
        self.record();
        self.remove_tree()?;
        let remedies: [Draw; 3] = [Self::undelete, Self::revert, Self::restore_files];
        self.pick(remedies)?(self).or_else(|| self.undelete())
    }

    /// Deletes, overwrites or moves a file, and undoes that.
    fn undo(&mut self) -> Option<()> {
        let key = self.regular_file().filter(|_| self.model.has_history && self.undoes_trees)?;
        let (via, data, to) = (self.pick(INTERFACES)?, self.data(1), self.any_key());
        self.make_parents(&key);
        self.make_parents(&to);
        let (accident, moved_to) = match self.rng.random_range(0..3) {
            0 if to != key => (Step::Rename { via, from: key.clone(), to: to.clone() }, Some(to)),
            1 => (Step::Write { via, key: key.clone(), data, mode: 0o600 }, None),
            _ => (Step::Remove { via, key: key.clone() }, None),
        };
        let before = Point::Time(self.id());
        self.extend([Step::Record(before), accident]);
        self.push(Step::Undo { key, before, moved_to })
    }

    fn master(&mut self) -> Option<&'static str> {
        if self.steps.contains(&Step::LoseMasters) { Some(MASTERS[0]) } else { self.pick(MASTERS) }
    }

    /// Changes files while one clock is wrong, and then reads the states before and after that.
    fn wrong_clock(&mut self) -> Option<()> {
        let master = self.master().filter(|_| self.model.has_history && self.undoes_trees)?;
        let daemon = if self.rng.random() { Some(master) } else { self.pick([None, Some("mount"), Some("s3")])? };
        let limit = if daemon == Some("s3") { MAX_GATEWAY_OFFSET } else { YEAR_SECONDS };
        let seconds = self.pick(CLOCK_OFFSETS)?.clamp(-limit, limit);
        let [before, after] = [self.id(), self.id()].map(Point::Time);
        self.extend([Step::Record(before), Step::ShiftClock { daemon, seconds }]);
        self.remove();
        self.write();
        self.extend([Step::ShiftClock { daemon, seconds: 0 }, Step::Record(after)]);
        self.write();
        self.push(Step::VerifyPoint(before));
        self.push(Step::VerifyPoint(after))
    }

    fn elect(&mut self) -> Option<()> {
        if self.undoes_trees && !self.steps.contains(&Step::LoseMasters) { self.push(Step::Elect) } else { None }
    }

    fn shortage(&mut self) -> Option<()> {
        let master = self.master().filter(|_| self.undoes_trees)?;
        let daemon = self.pick([master, master, "node-1"])?;
        self.push(Step::RunShortOfSpace(daemon));
        self.verify_point()
    }

    /// Tries to destroy a locked snapshot, with the help of a master whose clock is ahead.
    fn locked_snapshot(&mut self) -> Option<()> {
        let (daemon, point) = (Some(self.master().filter(|_| self.undoes_trees)?), Point::Snapshot(self.id()));
        self.extend([Step::Record(point), Step::LockSnapshot(point)]);
        self.purge();
        self.extend([Step::VerifyPoint(point), Step::ShiftClock { daemon, seconds: YEAR_SECONDS }]);
        self.push(Step::DeleteSnapshot(point));
        self.push(Step::ShiftClock { daemon, seconds: 0 })
    }

    fn recode(&mut self) -> Option<()> {
        let (key, layout) = (self.existing_key()?, self.pick(LAYOUTS)?);
        let scope = if self.model.uploads.is_empty() { self.scope_around(&key) } else { String::new() };
        self.push(Step::Recode { scope, layout })
    }

    /// Returns the key of an open upload, which may be new.
    fn open_upload(&mut self) -> String {
        let open = self.model.uploads.keys().choose(&mut self.rng).cloned().filter(|_| self.rng.random_bool(0.8));
        let (key, id) = (open.unwrap_or_else(|| self.any_key()), self.id());
        if !self.model.uploads.contains_key(&key) {
            self.prepare(Via::S3, &key);
            self.push(Step::StartUpload { key: key.clone(), id });
        }
        self.focus.clone_from(&key);
        key
    }

    fn upload(&mut self) -> Option<()> {
        let key = self.open_upload();
        match self.rng.random_range(0..8) {
            _ if self.model.uploads[&key].parts.is_empty() => self.add_part(key),
            0 => self.push(Step::AbortUpload(key)),
            1 => self.add_part(key),
            _ => self.push(Step::CompleteUpload(key)),
        }
    }

    /// Adds a part, or replaces the last one if it is too small to be followed by another.
    fn add_part(&mut self, key: String) -> Option<()> {
        let index = self.model.uploads.get(&key)?.parts.values().filter(|part| part.len() >= FULL_PART_BYTES).count();
        let (from, data) = (self.regular_file().filter(|_| self.rng.random_bool(0.35)), self.data(1));
        let Some(from) = from else { return self.push(Step::UploadPart { key, index, data }) };
        self.prepare(Via::S3, &from);
        self.push(Step::CopyPart { key, index, from })
    }

    /// Uploads two parts, with other steps in between. A full part is expensive, so a seed has one such upload.
    fn large_upload(&mut self) {
        let key = self.open_upload();
        // The gateway joins parts of whole rows by reference, and copies any others.
        let data = Data { id: self.id(), length: FULL_PART_BYTES + usize::from(self.rng.random_bool(0.2)) };
        self.push(Step::UploadPart { key: key.clone(), index: 0, data });
        self.draw(1);
        self.add_part(key.clone());
        if self.rng.random() {
            self.recode();
        }
        self.draw(1);
        if self.model.uploads.get(&key).is_some_and(|upload| !upload.parts.is_empty()) {
            self.focus.clone_from(&key);
            self.push(Step::CompleteUpload(key));
        }
    }

    fn record(&mut self) -> Option<()> {
        let id = self.id();
        if self.model.has_history && self.rng.random_bool(0.6) {
            return self.push(Step::Record(Point::Time(id)));
        }
        let snapshots: Vec<Point> = self.model.snapshots().map(|(point, _)| *point).collect();
        if snapshots.len() < MAX_SNAPSHOTS {
            return self.push(Step::Record(Point::Snapshot(id)));
        }
        let point = self.pick(snapshots)?;
        self.push(Step::DeleteSnapshot(point))
    }

    fn verify_point(&mut self) -> Option<()> {
        let point = self.point()?;
        self.push(Step::VerifyPoint(point))
    }

    fn quota(&mut self) -> Option<()> {
        let key = self.any_key();
        let prefix = self.pick(parents(&key).chain([bucket_of(&key)]))?.to_owned();
        if !self.model.quotas.contains(&prefix) {
            self.push(Step::SetQuota(prefix.clone()));
        } else if self.rng.random() {
            return self.push(Step::RemoveQuota(prefix));
        }
        if let Some(step) = self.growth(key, &prefix) {
            self.push(Step::OverQuota { prefix, step: Box::new(step) });
        }
        Some(())
    }

    /// Returns a step that adds bytes to `prefix` under the absent `key`.
    fn growth(&mut self, key: String, prefix: &str) -> Option<Step> {
        if self.model.files.contains_key(&key) {
            return None;
        }
        self.make_parents(&key);
        let (via, data) = (self.pick(INTERFACES)?, self.data(2));
        let has_data =
            |tree: &Tree, key: &str| tree.get(key).is_some_and(|file| file.bytes.iter().any(|byte| *byte > 0));
        let mut steps = vec![Step::Write { via, key: key.clone(), data, mode: 0o600 }];
        if let Some(upload) = self.model.uploads.get(&key) {
            steps = vec![Step::UploadPart { key: key.clone(), index: upload.parts.len(), data }];
        }
        if has_data(&self.model.deleted, &key) {
            steps.push(Step::Undelete { scope: key.clone(), at: None });
        }
        if let Some(at) = self.point().filter(|at| has_data(&self.model.points[at], &key)) {
            steps.push(Step::Revert { scope: key.clone(), at });
        }
        if let Some(from) = self.regular_file().filter(|from| has_data(&self.model.files, from)) {
            self.prepare(Via::S3, &from);
            steps.push(if from.starts_with(prefix) {
                Step::Copy { via: Via::S3, from, to: key }
            } else {
                Step::Rename { via: Via::Command, from, to: key }
            });
        }
        self.pick(steps)
    }

    fn back_up_files(&mut self) -> Option<()> {
        let prunes = self.model.file_backup.is_some() && self.rng.random_bool(0.3);
        self.push(if prunes { Step::PruneBackups } else { Step::BackUpFiles })
    }

    fn restore_files(&mut self) -> Option<()> {
        let backup = self.model.file_backup.clone()?;
        let key = self.key_in(&backup.files).filter(|key| backup.files.get(key) != self.model.files.get(key))?;
        let (scope, overwrites) = (self.scope_around(&key), self.rng.random());
        self.push(Step::RestoreFiles { scope, overwrites })
    }

    fn administer(&mut self) -> Option<()> {
        let step = match self.rng.random_range(0..6) {
            0..3 if !self.model.has_history => Step::SetHistory(true),
            0 => Step::SetHistory(false),
            1 => Step::SetLayout(self.pick(LAYOUTS)?),
            2 | 3 => Step::SetValue { text: format!("v{}", self.id()), appends: self.rng.random() },
            _ => Step::Settle,
        };
        self.push(step)
    }
}

fn is_file(key: &str) -> bool {
    !is_directory(key) && key != SENTINEL
}

#[test]
fn seed_determines_the_steps() {
    assert_eq!(steps(1), steps(1));
    assert_ne!(steps(1), steps(2));
}
