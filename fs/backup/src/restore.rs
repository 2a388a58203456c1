//! Stores the contents of a backup in the cluster.

pub(crate) mod administration;
mod buckets;
mod cluster_settings;
pub(crate) mod dates;
mod opened_directories;
mod options;
mod parents;
mod placement;
pub(crate) mod plan;
mod pool_sizes;
mod privacy;
mod relocation;
mod report;
mod restorer;
mod supply;
mod taken_names;
mod unfinished;
mod versions;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use cairn_client::Client;
use cairn_proto::records::{VersioningMode, bucket_of};
use cairn_report::Failure;
use futures_util::{StreamExt, stream};

use crate::copies::{Copies, CopyReader};
use crate::error::Notify;
use crate::list::cluster_settings::SettingTexts;
use crate::list::format::{Record, VERSIONS_FORMAT};
use crate::list::reader::{ListInfo, ListReader};
use crate::list::saved_file::SavedFile;
use crate::list::saved_version::{SavedBucket, SavedDeletion};
use crate::scope::Scope;
use administration::SavedSettings;
use buckets::{read_modes, restore_bucket, restore_rules};
use cluster_settings::{ENCRYPTION, SettingChanges};
pub use options::{RestoreOptions, WantedSettings};
use parents::{Depth, restore_parents};
use plan::RestorePlan;
use pool_sizes::PoolSizes;
use privacy::Privacy;
use report::{RecordOutcome, Tally};
pub use report::{RestoreReport, SettingCounts};
use restorer::{RestoreOutcome, Restorer};
use taken_names::{TAKEN_MESSAGE, TakenNames};
use versions::{WantedVersion, store_current, store_version};

/// Number of files and key-value entries restored concurrently.
const CONCURRENT_RECORDS: usize = 16;
/// The buckets of a restorer that stores only plain files.
static NO_MODES: BTreeMap<String, Option<VersioningMode>> = BTreeMap::new();

/// The buckets with versioning that have selected keys, each with whether its marker is selected too.
type SavedBuckets = BTreeMap<String, (SavedBucket, bool)>;

/// One pass over the lists. Latest versions precede the others, so that an interrupted restore never shows an outdated
/// or deleted object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// The markers of the buckets with versioning, and of those that suspend public ACLs.
    Buckets,
    Latest,
    Noncurrent,
    /// The masters record the private directories above an unfinished version, so those must exist.
    Unfinished,
}

/// The backups from which a restore may read.
#[derive(Default)]
pub(crate) struct Sources {
    /// The path and the name of each list, newest first.
    pub(crate) lists: Vec<(PathBuf, String)>,
    pub(crate) copies: Vec<Box<dyn CopyReader>>,
    pub(crate) settings: Option<SavedSettings>,
    /// The damage of each backup that was passed over.
    pub(crate) skipped: Vec<String>,
    /// The temporary files that some of the paths open.
    pub(crate) files: Vec<File>,
}

/// A restore whose lists are selected and validated.
pub struct Restore {
    notify: Notify,
    options: RestoreOptions,
    sources: Sources,
    plan: RestorePlan,
    /// One for each source of the plan.
    privacy: Vec<Privacy>,
}

impl Restore {
    /// Selects the lists to restore and validates them in full, before anything is stored.
    pub(crate) fn new(mut sources: Sources, options: RestoreOptions, notify: Notify) -> Result<Self, Failure> {
        let lists = sources.lists.iter().map(|(path, name)| ListInfo { name: name.clone(), ..ListInfo::read(path) });
        let plan = if options.salvage {
            RestorePlan { sources: lists.take(1).collect(), skipped: Vec::new() }
        } else {
            RestorePlan::new(lists, &options.wanted)
        };
        sources.skipped.extend(plan.skipped.iter().filter_map(|list| list.damage.clone()));
        let next_step = match plan.sources.last() {
            None if plan.skipped.is_empty() => {
                Some("restore that object at the target, or name an earlier backup from cairn backup list".to_owned())
            }
            None => Some("specify another list, or restore the readable lines with --salvage".to_owned()),
            Some(earlier) => options
                .overwrite
                .then(|| format!("to overwrite files from an earlier backup, name it: {}", earlier.name)),
        };
        if let Some((damage, next_step)) = sources.skipped.first().zip(next_step) {
            return Err(Failure::other(format!("nothing was restored: {damage}; {next_step}")));
        }
        let privacy = plan.sources.iter().map(Privacy::of).collect::<Result<_, _>>()?;
        Ok(Self { notify, options, sources, plan, privacy })
    }

    /// Returns a wanted key of the backup that does not begin with `directory`, if there is one.
    pub fn key_outside(&self, directory: &str) -> Result<Option<String>, Failure> {
        for list in &self.plan.sources {
            for record in list.records()? {
                let key = record.key().filter(|key| self.options.wanted.contains(key) && !key.starts_with(directory));
                if let Some(key) = key {
                    return Ok(Some(key.to_owned()));
                }
            }
        }
        Ok(None)
    }

    /// Stores the wanted keys and settings, and calls `on_progress` with the bytes stored for each key. Passes the
    /// fault of a key to `on_problem` and continues, unless it affects every key.
    pub async fn run(
        &self,
        client: &Client,
        mut on_problem: impl FnMut(Failure),
        on_progress: impl FnMut(u64),
    ) -> Result<RestoreReport, Failure> {
        for damage in &self.sources.skipped {
            on_problem(Failure::Incomplete(format!("{damage}; restoring an earlier backup instead")));
        }
        let RestoreOptions { wanted: keys, new_pools, .. } = &self.options;
        let (notify, wanted) = (self.notify, self.wanted_settings());
        let (is_all, mut counts) = (wanted == WantedSettings::All, SettingCounts::default());
        let rules = placement::wanted_rules(&self.plan, keys);
        placement::restore(client, rules, new_pools, notify, is_all.then_some(&mut counts), &mut on_problem).await?;
        let changes =
            SettingChanges::find(client, &self.saved_settings(), wanted != WantedSettings::Protection).await?;
        if wanted == WantedSettings::Nothing {
            if self.options.settings == WantedSettings::Protection && !changes.values.is_empty() {
                notify(format_args!("backup restore: only --settings restores these settings: {}", changes.names()));
            }
            return Box::pin(self.restore_keys(client, on_problem, on_progress)).await;
        }
        changes.apply_before_files(client, notify, &mut counts).await?;
        let mut report = Box::pin(self.restore_keys(client, &mut on_problem, on_progress)).await?;
        // With `worm`, no later restore could replace the keys that were left.
        changes.apply_after_files(client, report.left > 0 && !is_all, notify, &mut counts).await?;
        report.settings = Some(counts);
        // These come last, so that no quota refuses a file, no queue gets one, and a first snapshot has them all.
        match &self.sources.settings {
            Some(saved) => saved.restore(client, wanted, &self.options, notify, &mut report, on_problem).await?,
            None => notify(format_args!(
                "backup restore: this backup has no access keys, quotas, snapshot schedules or queues"
            )),
        }
        Ok(report)
    }

    fn saved_settings(&self) -> SettingTexts {
        let header = self.plan.sources.first().and_then(|list| list.header.as_ref());
        let mut saved = header.map_or_default(|header| header.settings.clone());
        if self.options.allows_unencrypted_disks {
            saved.0.insert(ENCRYPTION.to_owned(), "optional".to_owned());
        }
        saved
    }

    /// The settings concern the whole cluster, so the restore of a part changes them only on request.
    fn wanted_settings(&self) -> WantedSettings {
        let is_whole =
            self.options.wanted == Scope::All && self.plan.sources.iter().any(|it| *it.scope() == Scope::All);
        match self.options.settings {
            WantedSettings::Protection if !is_whole => WantedSettings::Nothing,
            wanted => wanted,
        }
    }

    async fn restore_keys(
        &self,
        client: &Client,
        on_problem: impl FnMut(Failure),
        on_progress: impl FnMut(u64),
    ) -> Result<RestoreReport, Failure> {
        let (wanted, plan, status) = (&self.options.wanted, &self.plan, client.status().await?);
        let taken = &if self.options.overwrite {
            TakenNames::default()
        } else {
            TakenNames::find(client, plan, wanted).await?
        };
        let restorer = Restorer {
            client,
            notify: self.notify,
            copies: Copies { readers: &self.sources.copies, backup: "" },
            options: &self.options,
            overwrite: self.options.overwrite,
            is_write_once: client.is_write_once().await?,
            modes: &NO_MODES,
            privacy: &Privacy::default(),
            public: &privacy::list_public(client).await?,
            kept_private: &Cell::new(0),
            taken,
            opened: &self.opened_directories(client).await?,
            pool_sizes: &PoolSizes::read(client, &status).await?,
            may_have_lost_data: status.lost_blobs > 0
                || status.counts_age_s.is_some()
                || status.history.is_some_and(|history| history.lost_versions > 0),
            disputed_dates: &(Duration::ZERO..Duration::ZERO),
        };
        let backups = plan.sources.iter().map(|list| list.name.clone()).collect();
        let report = RestoreReport { backups, ..RestoreReport::default() };
        let mut tally = Tally { report, on_problem, on_progress };
        let mut buckets = self.saved_buckets()?;
        buckets.retain(|marker, _| !taken.blocks(marker));
        restore_parents(&restorer, plan, &self.sources.lists, Depth::TopLevel, &mut tally.report).await?;
        self.run_pass(&restorer, Pass::Buckets, &buckets, |outcome| tally.count(outcome)).await?;
        for (bucket, is_selected) in buckets.values() {
            if let Some(outcome) = restore_bucket(&restorer, bucket, *is_selected).await.transpose() {
                tally.count(RecordOutcome::Attempted(outcome, bucket.key.clone()))?;
            }
        }
        let modes = read_modes(client, buckets.keys().cloned()).await?;
        let disputed_dates = &dates::disputed_dates(client, modes.keys().next(), self.options.started).await?;
        let restorer = Restorer { modes: &modes, disputed_dates, ..restorer };
        restore_parents(&restorer, plan, &self.sources.lists, Depth::Nested, &mut tally.report).await?;
        for pass in [Pass::Latest, Pass::Noncurrent, Pass::Unfinished] {
            self.run_pass(&restorer, pass, &buckets, |outcome| tally.count(outcome)).await?;
        }
        self.restore_notification_rules(&restorer, |outcome| tally.count(outcome)).await?;
        tally.report.kept_private = restorer.kept_private.get();
        self.omitted_versions().for_each(&mut tally.on_problem);
        if *wanted != Scope::All && tally.is_empty() {
            let why = "nothing in this backup matches the prefix or key; cairn backup list shows the earlier backups";
            (tally.on_problem)(Failure::NotFound(why.to_owned()));
        }
        Ok(tally.report)
    }

    fn selects(&self, source: usize, key: &str) -> bool {
        self.options.wanted.contains(key) && self.plan.is_newest_for(source, key)
    }

    fn restores_versions_of(&self, list: &ListInfo) -> bool {
        !self.options.no_versions && list.may_have_versions()
    }

    fn saved_buckets(&self) -> Result<SavedBuckets, Failure> {
        let mut buckets = SavedBuckets::new();
        for (index, list) in self.plan.sources.iter().enumerate().filter(|(_, list)| self.restores_versions_of(list)) {
            let (mut saved, mut needed) = (Vec::new(), BTreeSet::new());
            for record in list.records()? {
                match record {
                    Record::Bucket(bucket) => saved.push(bucket),
                    Record::Value(_) | Record::Unsaved(_) => {}
                    _ => needed.extend(
                        record.key().filter(|key| self.selects(index, key)).and_then(bucket_of).map(str::to_owned),
                    ),
                }
            }
            for bucket in saved.into_iter().filter(|bucket| needed.contains(&bucket.key)) {
                let is_selected = list.scope().contains(&bucket.key) && self.selects(index, &bucket.key);
                if is_selected || !buckets.contains_key(&bucket.key) {
                    buckets.insert(bucket.key.clone(), (bucket, is_selected));
                }
            }
        }
        Ok(buckets)
    }

    async fn run_pass(
        &self,
        restorer: &Restorer<'_>,
        pass: Pass,
        buckets: &SavedBuckets,
        mut count: impl FnMut(RecordOutcome) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        // When salvaging, the first readable version of a key may become current, and the list has the newest first.
        // The unfinished version of a key that is stored last counts as its newest.
        let keeps_order = pass == Pass::Unfinished || (pass == Pass::Noncurrent && self.options.salvage);
        let concurrency = if keeps_order { 1 } else { CONCURRENT_RECORDS };
        for (index, list) in self.plan.sources.iter().enumerate() {
            let (with_versions, privacy) = (self.restores_versions_of(list), &self.privacy[index]);
            if pass == Pass::Noncurrent && !with_versions {
                continue;
            }
            let (modes, copies) = (
                if with_versions { restorer.modes } else { &NO_MODES },
                Copies { backup: &list.name, ..restorer.copies },
            );
            let restorer = Restorer { copies, modes, privacy, ..*restorer };
            let is_public_bucket =
                |key: &str| bucket_of(key) == Some(key) && privacy::may_publish(restorer.public, key);
            let records = ListReader::open(&list.path)?.filter(|record| {
                let its_pass = match record {
                    Ok(Record::File(file)) if buckets.contains_key(&file.key) => Pass::Buckets,
                    Ok(Record::File(file)) if privacy.suspending.contains(&file.key) => Pass::Buckets,
                    Ok(Record::File(file)) if is_public_bucket(&file.key) => Pass::Buckets,
                    Ok(Record::DeleteMarker(marker)) if marker.latest && with_versions => Pass::Latest,
                    Ok(Record::DeleteMarker(_) | Record::Noncurrent(_)) => Pass::Noncurrent,
                    Ok(Record::Unfinished(_)) => Pass::Unfinished,
                    _ => Pass::Latest,
                };
                its_pass == pass
                    && record.as_ref().ok().and_then(Record::key).is_none_or(|key| self.selects(index, key))
            });
            let outcomes = stream::iter(records).map(|record| restore_record(&restorer, record));
            let mut outcomes = pin!(outcomes.buffer_unordered(concurrency));
            while let Some(outcome) = outcomes.next().await {
                outcome.map_or(Ok(()), &mut count)?;
            }
        }
        Ok(())
    }

    async fn restore_notification_rules(
        &self,
        restorer: &Restorer<'_>,
        mut count: impl FnMut(RecordOutcome) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        for (index, list) in self.plan.sources.iter().enumerate().filter(|_| !self.options.no_bucket_settings) {
            for record in list.records()? {
                if let Record::File(file) = record
                    && let Some(rules) = file.bucket_settings.iter().find(|setting| setting.notifies())
                    && self.selects(index, &file.key)
                    && !restorer.taken.blocks(&file.key)
                    && let Some(outcome) = restore_rules(restorer, &file.key, &rules.to_wire()).await.transpose()
                {
                    count(RecordOutcome::Attempted(outcome, format!("notification rules of {}", file.key)))?;
                }
            }
        }
        Ok(())
    }

    /// Returns a problem for each list that an earlier release wrote after a backup with versions.
    fn omitted_versions(&self) -> impl Iterator<Item = Failure> {
        self.plan.sources.iter().filter(|list| !self.options.no_versions && !list.covers_versions()).filter_map(
            |list| {
                let (_, earlier) = self.sources.lists.iter().skip_while(|(path, _)| *path != list.path).skip(1).find(
                    |(path, _)| {
                        let header = ListReader::header_of(path).filter(|header| header.format >= VERSIONS_FORMAT);
                        header.is_some_and(|it| {
                            it.scope.overlaps(list.scope()) && it.scope.overlaps(&self.options.wanted)
                        })
                    },
                )?;
                let list = &list.name;
                Some(Failure::Incomplete(format!(
                    "an earlier release wrote {list} without object versions; the newest backup with them is {earlier}"
                )))
            },
        )
    }
}

async fn restore_record(restorer: &Restorer<'_>, record: Result<Record, Failure>) -> Option<RecordOutcome> {
    Some(match record {
        Ok(Record::Bucket(_)) => return None,
        Ok(
            Record::File(SavedFile { key, .. })
            | Record::Noncurrent(SavedFile { key, .. })
            | Record::Unfinished(SavedFile { key, .. })
            | Record::DeleteMarker(SavedDeletion { key, .. }),
        ) if restorer.taken.blocks(&key) => RecordOutcome::Attempted(Ok(RestoreOutcome::Conflict(TAKEN_MESSAGE)), key),
        Ok(Record::Noncurrent(file)) => {
            let version = file.version.as_ref().expect("the reader returns only valid lines");
            let wanted = WantedVersion { key: &file.key, version, file: Some(&file), is_latest: false };
            let outcome = store_version(restorer, wanted).await;
            RecordOutcome::Attempted(with_original(restorer, &file, outcome).await, file.key)
        }
        Ok(Record::DeleteMarker(marker)) => {
            let wanted =
                WantedVersion { key: &marker.key, version: &marker.version, file: None, is_latest: marker.latest };
            RecordOutcome::Attempted(store_version(restorer, wanted).await, marker.key)
        }
        Ok(Record::File(file)) => {
            let outcome = store_current(restorer, &file).await;
            RecordOutcome::Attempted(with_original(restorer, &file, outcome).await, file.key)
        }
        Ok(Record::Unfinished(file)) => {
            let outcome = Box::pin(restorer.store_unfinished(&file)).await;
            RecordOutcome::Attempted(with_original(restorer, &file, outcome).await, file.key)
        }
        Ok(Record::Value(value)) => RecordOutcome::Attempted(restorer.store_value(&value).await, value.key),
        Ok(Record::Unsaved(unsaved)) => RecordOutcome::Unsaved(unsaved),
        Err(damage) => RecordOutcome::DamagedLine(damage),
    })
}

/// Returns the `outcome` for a file, after its copy has also repaired the blob from which it was saved.
async fn with_original(
    restorer: &Restorer<'_>,
    file: &SavedFile,
    outcome: Result<RestoreOutcome, Failure>,
) -> Result<RestoreOutcome, Failure> {
    let outcome = outcome?;
    restorer.supply_original(file).await?;
    Ok(outcome)
}
