//! Makes the mounts take leases, so that the steps have to recall them.
//!
//! A second mount, the *holder*, only reads. It has a lease on the files that some steps change, and opens them right
//! after the step. Meanwhile it may be paused or cut off, and another master may be elected.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::ErrorKind;
use std::mem::discriminant;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, thread};

use cairn_proto::transport::ReservedAddress;
use cairn_tests::{Mount, http, wait};
use nix::sys::signal::Signal;

use super::state::{File, Model};
use super::step::{Step, Via, is_directory};
use super::subject::{self, DEADLINE, Subject};
use super::{faults, generator, views};
use crate::mount::cut_links::set_cut;

/// A tree is leased after a second without changes, but not to a mount that was slow to release in the last minute.
const LEASE_WAIT: Duration = Duration::from_secs(2);
/// The time for which a silence outlasts the start of the holder's first open, so that no recall precedes that.
const SILENCE_OVERLAP: Duration = Duration::from_millis(200);
/// The silences that the planned steps get in turn, each with whether another master is elected.
const FAULTS: [(Option<Silence>, bool); 6] = [
    (Some(Silence::Cut), true),
    (None, true),
    (Some(Silence::Pause), false),
    (None, false),
    (Some(Silence::Cut), false),
    (Some(Silence::Pause), true),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Silence {
    Pause,
    Cut,
}

/// The circumstances of a step whose files the holder has leased.
#[derive(Debug)]
pub(super) struct LeasedStep {
    /// The regular files that the step creates, changes or removes.
    keys: Vec<String>,
    /// A name that a rename has freed may lead to its file until the watch reports that (S50).
    may_rename: bool,
    silence: Option<Silence>,
    has_election: bool,
}

/// Selects the first step of each kind and interface that changes a regular file. Odd seeds, like that of CI, have
/// only writes, changes of access and undo.
pub(super) fn plan(seed: u64, steps: &[Step]) -> BTreeMap<usize, LeasedStep> {
    let (mut model, mut kinds, mut plan) = (Model::new(), HashSet::new(), BTreeMap::new());
    let mut faults = FAULTS.into_iter().cycle().skip(usize::try_from(seed / 2).unwrap() % FAULTS.len());
    let mut has_three_masters = true;
    for (number, step) in steps.iter().enumerate() {
        let before = model.clone();
        model.apply(step);
        has_three_masters &= *step != Step::LoseMasters;
        let is_basic = matches!(step, Step::Write { .. } | Step::SetAccess { .. } | Step::Undo { .. });
        let is_wanted = (is_basic || seed.is_multiple_of(2)) && *step != Step::LoseMasters;
        let keys = changed_files(&before, &model);
        if is_wanted && !keys.is_empty() && kinds.insert((discriminant(step), via(step).as_ref().map(discriminant))) {
            let (silence, has_election) = faults.next().unwrap();
            let may_rename = matches!(step, Step::Rename { .. } | Step::Undo { moved_to: Some(_), .. });
            let has_election = has_election && has_three_masters;
            plan.insert(number, LeasedStep { keys, may_rename, silence, has_election });
        }
    }
    plan
}

fn via(step: &Step) -> Option<Via> {
    match step {
        Step::Write { via, .. }
        | Step::Copy { via, .. }
        | Step::Rename { via, .. }
        | Step::Remove { via, .. }
        | Step::RemoveTree { via, .. } => Some(*via),
        _ => None,
    }
}

fn changed_files(before: &Model, after: &Model) -> Vec<String> {
    let shown = |file: &File| (file.bytes.clone(), file.mode, file.has_other_owner);
    let is_changed = |key: &&String| {
        let [old, new] = [before, after].map(|model| model.files.get(*key));
        !is_directory(key) && old.iter().chain(&new).all(|file| !file.is_link) && old.map(shown) != new.map(shown)
    };
    let keys: BTreeSet<_> = before.files.keys().chain(after.files.keys()).collect();
    keys.into_iter().filter(is_changed).cloned().collect()
}

/// Opens `paths`, and returns true if a lease of the mount with the address `metrics` has served as many lookups.
fn are_leased(metrics: &str, paths: &[PathBuf]) -> bool {
    let leased_lookups = || http::metric(metrics, "cairn_mount_leased_lookups_total").unwrap_or(0);
    let before = leased_lookups();
    // Only lookups in quick succession earn a lease.
    for path in (0..4).flat_map(|_| paths) {
        drop(fs::File::open(path));
    }
    leased_lookups() >= before + 4 * paths.len() as u64
}

/// Looks up a missing name until the first mount has a lease on all of its keys.
pub(super) fn take(subject: &Subject, must_succeed: bool) {
    let daemons = subject.cluster.daemons();
    let address = &daemons.iter().find(|daemon| daemon.name == "mount").expect("the cluster has a mount").http;
    let is_leased = || are_leased(address, &[subject.path("missing")]).then_some(());
    let leased = wait::within(if must_succeed { DEADLINE } else { LEASE_WAIT }, is_leased);
    assert!(leased.is_some() || !must_succeed, "inconclusive: the mount gets no lease");
}

pub(super) struct Holder {
    mount: Mount,
    metrics: ReservedAddress,
}

impl Holder {
    pub(super) fn start(subject: &Subject) -> Self {
        let metrics = ReservedAddress::on_loopback().unwrap();
        let name = format!("holder-{}", metrics.address().port());
        let mount = subject.cluster.mount_with(&name, &["-o", &format!("directories,http={}", metrics.address())]);
        Self { mount, metrics }
    }

    /// Starts a new session, which gets leases although the former one was slow to release.
    fn remount(&mut self, subject: &Subject) {
        self.mount.process().signal(Signal::SIGTERM);
        self.mount.wait_end(DEADLINE);
        *self = Self::start(subject);
    }

    /// Caches the files of `step`, takes a lease on them, and starts the faults.
    pub(super) fn prepare(&mut self, subject: &Subject, step: &LeasedStep) {
        let (deadline, mut limit) = (Instant::now() + DEADLINE, 2 * LEASE_WAIT);
        loop {
            let paths: Vec<_> = step.keys.iter().map(|key| self.mount.path().join(key)).collect();
            for path in &paths {
                drop(fs::read(path));
            }
            // A lease serves no open of a sparse file, so missing names beside the files are probed.
            let missing: Vec<_> = paths.iter().map(|path| path.with_file_name("missing")).collect();
            let metrics = self.metrics.address().to_string();
            if wait::within(limit, || are_leased(&metrics, &missing).then_some(())).is_some() {
                break;
            }
            assert!(Instant::now() < deadline, "inconclusive: the holder gets no lease");
            self.remount(subject);
            limit *= 2;
        }
        self.set_silent(step, true);
        if step.has_election {
            faults::hand_over(subject);
        }
    }

    /// Checks that the holder's opens see what the step has changed, and ends the faults.
    pub(super) fn check(&mut self, subject: &Subject, step: &LeasedStep, model: &Model) {
        subject::flush(&subject.cluster.mount_path());
        let root = self.mount.path();
        thread::scope(|scope| {
            scope.spawn(|| {
                wait::pause(SILENCE_OVERLAP);
                self.set_silent(step, false);
            });
            for key in &step.keys {
                match (fs::read(root.join(key)), model.files.get(key)) {
                    (Ok(bytes), Some(file)) => views::assert_bytes("the holder of a lease", key, &bytes, file),
                    (Ok(_), None) => assert!(step.may_rename, "the holder of a lease opens the removed {key}"),
                    (Err(error), None) if error.kind() == ErrorKind::NotFound => {}
                    (Err(error), _) => panic!("the holder of a lease cannot read {key}: {error}"),
                }
            }
        });
        // Attributes depend on the watch (S50).
        subject::synchronize(root);
        views::check_directory("the holder of a lease", root, &model.files, true);
        if step.silence.is_some() {
            self.remount(subject);
        }
    }

    fn set_silent(&self, step: &LeasedStep, is_silent: bool) {
        let process = self.mount.process();
        match step.silence {
            Some(Silence::Pause) => process.signal(if is_silent { Signal::SIGSTOP } else { Signal::SIGCONT }),
            Some(Silence::Cut) => set_cut(process, is_silent),
            None => {}
        }
    }
}

#[test]
fn seed_of_ci_has_each_fault_and_changes_through_s3_undo_and_chmod() {
    let seed = super::QUICK_SEEDS.start;
    let steps = generator::steps(seed);
    let plan = plan(seed, &steps);
    let has_step = |is_wanted: fn(&Step) -> bool| plan.keys().any(|number| is_wanted(&steps[*number]));
    assert!(has_step(|step| matches!(step, Step::Write { via: Via::S3, .. })), "{plan:?}");
    assert!(has_step(|step| matches!(step, Step::Undo { .. })), "{plan:?}");
    assert!(has_step(|step| matches!(step, Step::SetAccess { .. })), "{plan:?}");
    let faults: Vec<_> = plan.values().map(|step| (step.silence, step.has_election)).collect();
    assert!(faults.starts_with(&FAULTS[..5]), "{plan:?}");
}
