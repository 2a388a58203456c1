//! Goal: all features that change data work together on the same keys, as one model predicts.
//!
//! `generator` turns a seed into steps, `state` predicts their results, `driver` performs them on real daemons, and
//! `views`, `access`, `versions`, `queue`, `pools`, `space`, `leases` and `disaster` compare the two. `make model` runs
//! 50 seeds.

mod access;
pub(crate) mod coverage;
mod disaster;
mod driver;
mod faults;
mod generator;
mod leases;
mod pools;
mod queue;
mod settings;
mod space;
mod state;
mod step;
mod subject;
mod versions;
mod views;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use cairn_tests::scale::sized;
use cairn_tests::{fuse, sample};
use parking_lot::Mutex;

use leases::Holder;
use state::{Model, within};
use step::{Step, VersionChange};
use subject::Subject;

use crate::mount::cut_links::with_cuttable_links;

/// Seed 0 draws only the options of an earlier release.
const QUICK_SEEDS: Range<u64> = 1..2;
const FULL_SEEDS: Range<u64> = 0..2;
const CONCURRENT_SEEDS: usize = 6;
/// The number of steps after which the mount gets a lease, which needs a second without changes.
const STEPS_PER_LEASE: usize = 8;

#[test]
fn cluster_agrees_with_the_model() {
    if !fuse::is_usable() {
        return;
    }
    let seeds = Mutex::new(sample::seeds("CAIRN_MODEL_SEEDS").unwrap_or_else(|| sized(QUICK_SEEDS, FULL_SEEDS)));
    let failed = Mutex::new(Vec::new());
    let work = || {
        while let Some(seed) = { seeds.lock().next() } {
            let mut log = Vec::new();
            let Err(panic) = catch_unwind(AssertUnwindSafe(|| with_cuttable_links(|| run(seed, &mut log)))) else {
                println!("seed {seed}: {} steps passed", log.len());
                continue;
            };
            let (log, end) = (log.join("\n"), seed + 1);
            let cause = panic.downcast_ref::<String>().map_or("see the panic above", String::as_str);
            println!(
                "steps of seed {seed}:\n{log}\nseed {seed} failed: {cause}\nrepeat: make model SEEDS={seed}..{end}"
            );
            failed.lock().push(seed);
        }
    };
    thread::scope(|scope| (0..CONCURRENT_SEEDS).for_each(|_| drop(scope.spawn(work))));
    assert_eq!(failed.into_inner(), [0; 0], "these seeds failed");
}

/// Runs one seed, and adds each step and each finding to `log`. Panics if the seed fails.
fn run(seed: u64, log: &mut Vec<String>) {
    let steps = generator::steps(seed);
    let has_pools = matches!(steps[0], Step::Pools(_));
    let (mut subject, mut model, mut findings) = (Subject::start(has_pools), Model::new(), 0);
    let (plan, mut holder) = (leases::plan(seed, &steps), Holder::start(&subject));
    for (number, step) in steps.iter().enumerate() {
        log.push(format!("{number:4} {step:?}"));
        if number % STEPS_PER_LEASE == 0 {
            leases::take(&subject, number == 0);
        }
        let before = model.clone();
        model.apply(step);
        let leased = plan.get(&number);
        if let Some(leased) = leased {
            log.push(format!("     under a lease: {leased:?}"));
            holder.prepare(&subject, leased);
        }
        driver::perform(&mut subject, step, &before, &model).unwrap_or_else(|error| panic!("{error}"));
        if let Some(leased) = leased {
            holder.check(&subject, leased, &model);
        }
        if has_pools && *step == Step::Settle {
            pools::check_at_rest(&subject);
        }
        check(&mut subject, step, &before, &model);
        if has_pools {
            pools::check_borders(&subject);
        }
        log.extend(
            subject.findings[findings..].iter().map(|(rule, detail)| format!("     VIOLATED: {rule}: {detail}")),
        );
        findings = subject.findings.len();
    }
    assert!(findings == 0, "{findings} rules were violated");
}

fn check(subject: &mut Subject, step: &Step, before: &Model, model: &Model) {
    if matches!(step, Step::Queue(_)) {
        return queue::check(subject, model);
    }
    // The mount may still have to send the step's changes.
    subject.synchronize_mount();
    queue::check(subject, model);
    versions::check(subject, (!matches!(step, Step::Verify | Step::LoseMasters)).then_some(before), model);
    match step {
        Step::Verify | Step::LoseMasters => {
            views::check_everything(subject, model);
            access::check_other_views(subject, model);
        }
        Step::Refused(refused) if matches!(**refused, Step::Remove { .. } | Step::Rename { .. }) => {
            views::check_files(subject, model, |_| false);
        }
        Step::Settle => space::check_at_rest(subject, model),
        Step::VerifyPoint(point) => views::check_point(subject, *point, &model.points[point]),
        Step::Recode { scope, .. } => views::check_files(subject, model, |key| key.starts_with(scope)),
        // These steps mostly prepare another, whose check covers them.
        Step::MakeDirectory { .. }
        | Step::CreateBucket(_)
        | Step::StartUpload { .. }
        | Step::Configure { .. }
        | Step::SetValue { .. }
        | Step::SetLayout(_)
        | Step::LockSnapshot(_)
        | Step::ShiftClock { .. }
        | Step::RunShortOfSpace(_)
        | Step::Pools(_)
        | Step::BackUpFiles
        // The check of the versions covers these.
        | Step::SetVersioning { .. }
        | Step::ChangeVersion { change: VersionChange::Retain { .. } | VersionChange::Hold(_), .. }
        | Step::Refused(_) => return,
        _ => views::check_files(subject, model, |key| before.files.get(key) != model.files.get(key)),
    }
    settings::check(subject, model);
    if let Step::Purge(scope) = step {
        views::check_purged(subject, scope, before, model);
    }
    let is_changed = |prefix: &String| {
        within(&before.files, prefix) != within(&model.files, prefix)
            || before.uploads != model.uploads
            || before.versions_in(prefix) != model.versions_in(prefix)
    };
    if before.quotas != model.quotas || model.quotas.iter().any(is_changed) {
        space::check_quotas(subject, model);
    }
}
