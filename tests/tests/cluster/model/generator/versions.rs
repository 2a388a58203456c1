//! The draws of versioning and object lock. All other draws also reach the versioned bucket.

use rand::RngExt;

use super::{Draw, Generator};
use crate::model::state::Version;
use crate::model::step::{Mode, Retention, Step, VERSIONED, VersionChange, Versioning, Via};

/// The draws with which each phase begins, so that every seed passes through all states of the bucket.
const OPENINGS: [&[Draw]; 3] = [
    &[Generator::enable_versioning, Generator::suspension, Generator::destroy_version],
    &[Generator::enable_lock, Generator::default_retention, Generator::elect, Generator::lock_version],
    &[],
];
/// The draws that write or delete one key.
const CHANGES: [Draw; 7] = [
    Generator::write,
    Generator::edit,
    Generator::copy,
    Generator::rename,
    Generator::remove,
    Generator::post_form,
    Generator::upload,
];

impl Generator {
    pub(super) fn open_phase(&mut self, phase: usize) {
        for draw in OPENINGS[phase] {
            while !self.attempt(*draw) {}
        }
    }

    /// Nothing deletes a version under compliance retention, so these steps follow the last check of the space.
    pub(super) fn compliance(&mut self) {
        self.retention_mode = Mode::Compliance;
        let draws: [Draw; 4] =
            [Self::enable_versioning, Self::enable_lock, Self::default_retention, Self::lock_version];
        for draw in draws {
            while !self.attempt(draw) {}
        }
        self.extend([Step::Refused(Box::new(Step::DeleteBucket(VERSIONED.to_owned()))), Step::Verify]);
    }

    fn set_versioning(&mut self, change: Versioning) -> Option<()> {
        let via = self.pick([Via::Command, Via::S3])?;
        self.push(Step::SetVersioning { via, change })
    }

    fn enable_versioning(&mut self) -> Option<()> {
        let (key, data) = (Some(self.any_key()).filter(|key| key.starts_with(VERSIONED))?, self.data(1));
        self.make_parents(&key);
        self.push(Step::Write { via: Via::S3, key, data, mode: 0o644 });
        self.set_versioning(Versioning::Enable);
        self.change_a_key()
    }

    fn enable_lock(&mut self) -> Option<()> {
        if self.model.versions.as_ref()?.is_suspended {
            self.push(Step::Refused(Box::new(Step::SetVersioning { via: Via::S3, change: Versioning::Lock(None) })));
            self.set_versioning(Versioning::Enable);
        }
        self.set_versioning(Versioning::Lock(None))
    }

    /// Adds a version or a delete marker.
    fn change_a_key(&mut self) -> Option<()> {
        // Few draws reach a given bucket, and a failure would discard the caller's steps too.
        (0..32).find_map(|_| self.attempt(Self::try_to_change_a_key).then_some(()))
    }

    fn try_to_change_a_key(&mut self) -> Option<()> {
        let before = self.model.versions.clone();
        self.pick(CHANGES)?(self).filter(|()| self.model.versions != before)
    }

    pub(super) fn suspension(&mut self) -> Option<()> {
        if self.model.versions.as_ref()?.has_lock {
            let via = self.pick([Via::Command, Via::S3])?;
            return self.push(Step::Refused(Box::new(Step::SetVersioning { via, change: Versioning::Suspend })));
        }
        self.set_versioning(Versioning::Suspend);
        self.change_a_key()?;
        self.change_a_key()?;
        if self.rng.random_bool(0.7) {
            self.set_versioning(Versioning::Enable);
        }
        Some(())
    }

    pub(super) fn default_retention(&mut self) -> Option<()> {
        self.model.versions.as_ref().filter(|versions| versions.has_lock)?;
        self.set_versioning(Versioning::Lock(Some(self.retention_mode)));
        self.change_a_key().filter(|()| self.model.has_locked_version(VERSIONED))?;
        self.set_versioning(Versioning::Lock(None))
    }

    /// Picks a version for which `is_wanted` holds, given whether it is the latest.
    fn version(&mut self, is_wanted: impl Fn(&Version, bool) -> bool) -> Option<(String, u64)> {
        let versions =
            self.model.versions_in("").into_iter().filter(|(_, version, latest)| is_wanted(version, *latest));
        let versions: Vec<_> = versions.map(|(key, version, _)| (key.to_owned(), version.serial)).collect();
        let (key, serial) = self.pick(versions)?;
        self.focus.clone_from(&key);
        Some((key, serial))
    }

    /// Tries a change, which must fail if the version's lock forbids it.
    fn change_version(&mut self, key: &str, serial: u64, change: VersionChange) -> Option<()> {
        let has_command = !matches!(change, VersionChange::Tag(_) | VersionChange::Copy);
        let via = if has_command && self.rng.random() { Via::Command } else { Via::S3 };
        let is_allowed = self.model.versions_in(key).iter().find(|(_, it, _)| it.serial == serial)?.1.allows(change);
        let step = Step::ChangeVersion { via, key: key.to_owned(), serial, change };
        self.push(if is_allowed { step } else { Step::Refused(Box::new(step)) })
    }

    pub(super) fn destroy_version(&mut self) -> Option<()> {
        let (only_latest, bypasses): (bool, bool) = (self.rng.random(), self.rng.random());
        let (key, serial) = self.version(|_, is_latest| is_latest || !only_latest)?;
        self.change_version(&key, serial, VersionChange::Destroy { bypasses })
    }

    /// Changes the lock of a version, changes or purges its key, and tries to destroy the version.
    pub(super) fn lock_version(&mut self) -> Option<()> {
        self.model.versions.as_ref().filter(|versions| versions.has_lock)?;
        let (key, serial) = self.version(|version, _| version.file.is_some())?;
        for round in 0..3 {
            let mode =
                if round == 0 { self.retention_mode } else { self.pick([self.retention_mode, Mode::Governance])? };
            let (retention, bypasses) = (Some(Retention { mode, days: self.pick(2..5) }), self.rng.random());
            let change = match self.rng.random_range(0..6) {
                0 | 1 if round > 0 => VersionChange::Hold(self.rng.random_bool(0.7)),
                2 if round > 0 => VersionChange::Retain { retention: None, bypasses },
                _ => VersionChange::Retain { retention, bypasses },
            };
            self.change_version(&key, serial, change);
        }
        let threats: [Draw; 4] = [Self::purge, Self::recode, Self::edit, Self::change_a_key];
        self.pick(threats)?(self)?;
        let bypasses = self.rng.random();
        self.change_version(&key, serial, VersionChange::Destroy { bypasses })
    }

    /// Tags a noncurrent version, or copies it onto its key.
    pub(super) fn use_version(&mut self) -> Option<()> {
        let is_regular = |version: &Version| version.file.as_ref().is_some_and(|file| !file.is_link);
        let (key, serial) = self.version(|version, is_latest| !is_latest && is_regular(version))?;
        let change = if self.rng.random() { VersionChange::Copy } else { VersionChange::Tag(self.id()) };
        self.change_version(&key, serial, change)
    }

    /// Deletes a key that is already deleted.
    pub(super) fn repeat_deletion(&mut self) -> Option<()> {
        let (key, _) = self.version(|version, is_latest| is_latest && version.file.is_none())?;
        self.push(Step::Remove { via: Via::S3, key })
    }
}
