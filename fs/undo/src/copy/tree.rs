//! Copies one state of a tree, page by page. It keeps no record of its progress: a second run compares the two trees.

use std::collections::HashSet;
use std::pin::Pin;
use std::sync::Arc;

use cairn_client::{ClientError, FoundBlob, KeyView, Scope};
use cairn_proto::records::{Key, StampedEntry, parent_markers, prefix_pattern};
use cairn_proto::security::Right;
use cairn_report::{Counter, ExitStatus, Failure, KeyLoop, Reporter};
use futures_util::stream::{self, BoxStream, Peekable};
use futures_util::{FutureExt, StreamExt, TryStreamExt, future};

use super::file::{Target, copy_blob, or_default_if_denied, taken_name};
use super::{CopyReport, check_name_is_free};
use crate::exactness::Exactness;
use crate::key_streams::{CONCURRENT_KEYS, Keys, by_depth, entries, is_marker, pages};
use crate::namesakes::{find_taken_names, namesake_of};

/// Number of keys in one lookup request.
const LOOKUP_KEYS: usize = 64;
/// Number of blobs with extent pages that are copied concurrently. The metadata of one can take 16 MB.
const CONCURRENT_PAGED_BLOBS: usize = 8;

/// The copy of the keys under one prefix to another.
#[non_exhaustive]
pub struct TreeCopy<'a> {
    view: &'a KeyView,
    from: &'a str,
    to: &'a str,
    exactness: Exactness,
    reporter: &'a dyn Reporter,
    replaces: bool,
}

impl<'a> TreeCopy<'a> {
    /// Checks the copy of the directory `from` in `view` to `to`. Each is empty or ends in `/`. Returns `None` if the
    /// source has no keys.
    pub async fn new(
        view: &'a KeyView,
        from: &'a str,
        to: &'a str,
        exactness: Exactness,
        reporter: &'a dyn Reporter,
    ) -> Result<Option<Self>, Failure> {
        if to.starts_with(from) {
            return Err(Failure::usage(
                "cannot copy a directory into itself; choose a target outside it, or restore it with cairn revert -r",
            ));
        }
        let top = if to.is_empty() { None } else { Some(Key::try_from(to)?) };
        Key::check(from)?;
        // The caller may create the target before `run`, which checks again once the state is held.
        if exactness == Exactness::Required {
            exactness.check(view, Scope::Pattern(&prefix_pattern(from)), reporter).await?;
        }
        if !has_keys(view, from).await? {
            return Ok(None);
        }
        // Copying `a/b/` to `a/` would write the keys of `a/b/b/` into the source.
        if let Some(nested) = from.strip_prefix(to).map(|rest| format!("{from}{rest}"))
            && Key::check(&nested).is_ok()
            && has_keys(view, &nested).await?
        {
            return Err(Failure::usage(format!(
                "the copy of {nested:?} would change the source; choose another target"
            )));
        }
        if let Some(top) = &top {
            view.client().check_rights(top, &[Right::Write]).await?;
            check_name_is_free(view.client(), top).await?;
        }
        Ok(Some(Self { view, from, to, exactness, reporter, replaces: true }))
    }

    /// Makes every key fail that exists below the target's own marker.
    #[must_use]
    pub const fn replacing_nothing(self) -> Self {
        Self { replaces: false, ..self }
    }

    /// Copies every key, and continues after one fails. Returns the totals and the exit code.
    ///
    /// The source is one state that cannot expire meanwhile, unless [`KeyView::hold`] is unable to hold it.
    pub async fn run(&self) -> Result<(CopyReport, ExitStatus), Failure> {
        let Some(held) = self.view.hold(self.from).await? else { return self.copy(self.view).await };
        let copied = self.copy(&held).await;
        let released = held.release().await;
        let copied = copied?;
        let why = "the session expired meanwhile, so the copy may lack keys; repeat the command";
        if released? { Ok(copied) } else { Err(Failure::Incomplete(why.to_owned())) }
    }

    async fn copy(&self, source: &KeyView) -> Result<(CopyReport, ExitStatus), Failure> {
        let Self { from, to, reporter, .. } = *self;
        let (present, patterns) = (source.client().view(), [from, to].map(prefix_pattern));
        if self.view.index().is_some() {
            self.exactness.check(source, Scope::Pattern(&patterns[0]), reporter).await?;
        }
        let stops_at = |error: &ClientError| matches!(error, ClientError::NoSpace { .. });
        // A key that is not listed is committed on the condition that it is absent.
        let targets = entries(&present, &patterns[1])
            .try_take_while(|(key, _)| future::ok(self.replaces || key.as_str() == to))
            .boxed();
        let mut run = Run {
            source,
            from,
            to,
            targets: TargetListing::start(targets).await?,
            key_loop: KeyLoop::new(reporter, "cp", CONCURRENT_KEYS).also_stopping_at(stops_at),
            progress: reporter.counter("keys copied"),
            failed_directories: HashSet::new(),
            report: CopyReport::default(),
        };
        let mut pages = pages(entries(source, &patterns[0]));
        while let Some(page) = pages.try_next().await? {
            source.client().in_batches(run.copy_page(page)).await?;
        }
        Ok((run.report, run.key_loop.status()))
    }
}

async fn has_keys(view: &KeyView, prefix: &str) -> Result<bool, ClientError> {
    Ok(entries(view, &prefix_pattern(prefix)).try_next().await?.is_some())
}

/// The keys under the target, which are listed only as far as the copy has come.
enum TargetListing<'a> {
    Empty,
    Keys(Peekable<Keys<'a, StampedEntry>>),
    Denied,
}

impl<'a> TargetListing<'a> {
    async fn start(keys: Keys<'a, StampedEntry>) -> Result<Self, ClientError> {
        let mut keys = keys.peekable();
        match Pin::new(&mut keys).peek().await {
            None => Ok(Self::Empty),
            Some(Ok(_)) => Ok(Self::Keys(keys)),
            Some(Err(ClientError::AccessDenied { .. })) => Ok(Self::Denied),
            Some(Err(error)) => Err(error.clone()),
        }
    }

    /// Returns the state of `key`. The keys of successive calls must ascend.
    async fn find(&mut self, key: &Key) -> Result<Target, ClientError> {
        let keys = match self {
            Self::Empty => return Ok(Target::Absent),
            Self::Denied => return Ok(Target::Unknown),
            Self::Keys(keys) => keys,
        };
        while !matches!(Pin::new(&mut *keys).peek().await, Some(Ok((listed, _))) if listed > key) {
            match keys.try_next().await? {
                Some((listed, entry)) if listed == *key => return Ok(Target::Exists(entry)),
                Some(_) => {}
                None => break,
            }
        }
        Ok(Target::Absent)
    }
}

/// One key to copy.
struct Job {
    from: Key,
    to: Key,
    source: StampedEntry,
    target: Target,
}

/// A job with the blobs of its source and its target, as far as one request has returned them.
type FoundJob<'a> = (&'a Job, Option<FoundBlob>, Option<FoundBlob>);

/// The state of a copy between its pages.
struct Run<'a> {
    source: &'a KeyView,
    from: &'a str,
    to: &'a str,
    targets: TargetListing<'a>,
    key_loop: KeyLoop<'a>,
    progress: Box<dyn Counter>,
    /// Their keys are skipped, because a directory without its marker is open to all users.
    failed_directories: HashSet<Key>,
    report: CopyReport,
}

impl Run<'_> {
    /// Copies the markers of a page, outermost first, and then its files.
    async fn copy_page(&mut self, page: Vec<(Key, StampedEntry)>) -> Result<(), Failure> {
        let Some((last, _)) = page.last().cloned() else { return Ok(()) };
        let (mut markers, mut files) = (Vec::new(), Vec::new());
        for (from, source) in page {
            let name = [self.to, &from.as_str()[self.from.len()..]].concat();
            match Key::try_from(name.as_str()) {
                // The top level has no marker. One with data fails, so that no data is omitted silently.
                Err(_) if name.is_empty() && source.entry.size_bytes == 0 => {}
                Err(error) => self.fail(&from, &name, error.into())?,
                Ok(to) => {
                    let job = Job { target: self.targets.find(&to).await?, from, to, source };
                    if is_marker(&job.to) { markers.push((job.to.clone(), job)) } else { files.push(job) }
                }
            }
        }
        let taken = self.taken_names(markers.iter().map(|(_, job)| job).chain(&files).collect()).await?;
        for level in by_depth(markers) {
            self.copy_all(level.into_iter().map(|(_, job)| job).collect(), &taken).await?;
        }
        self.copy_all(files, &taken).await?;
        self.failed_directories.retain(|marker| last.as_str().starts_with(marker.as_str()));
        Ok(())
    }

    /// Returns the new files and directories whose namesakes exist in the target, but not in the source.
    async fn taken_names(&mut self, jobs: Vec<&Job>) -> Result<HashSet<String>, Failure> {
        let mut taken = HashSet::new();
        if !matches!(self.targets, TargetListing::Keys(_)) {
            return Ok(taken);
        }
        let new: Vec<_> =
            jobs.iter().filter(|job| matches!(job.target, Target::Absent)).map(|it| (&it.to, None)).collect();
        for name in find_taken_names(self.source.client(), new).await? {
            let own = name.strip_prefix(self.to).filter(|rest| !rest.is_empty()).map(|rest| [self.from, rest].concat());
            let marker = own.map(|own| if own.ends_with('/') { own } else { namesake_of(&own) });
            let found = match marker.and_then(|marker| Key::try_from(marker).ok()) {
                Some(marker) => Some(self.source.find_name(&marker).await?),
                None => None,
            };
            if found.is_none_or(|found| found.file.is_none() || found.directory.is_none()) {
                taken.insert(name);
            }
        }
        Ok(taken)
    }

    /// Copies keys that do not depend on each other.
    async fn copy_all(&mut self, all: Vec<Job>, taken: &HashSet<String>) -> Result<(), Failure> {
        let mut jobs = Vec::with_capacity(all.len());
        for job in all {
            let (from, to) = (job.from.as_str(), job.to.as_str());
            if self.failed_directories.iter().any(|marker| from.starts_with(marker.as_str())) {
                self.report.failed += 1;
            } else if let Some(name) = parent_markers(to).chain([to]).find(|name| taken.contains(*name)) {
                self.fail(&job.from, to, taken_name(name))?;
            } else {
                jobs.push(job);
            }
        }
        let (mut results, mut paged) = (copy_in_batches(self.source, &jobs), Vec::new());
        while let Some((job, result)) = results.try_next().await? {
            match result {
                Some(result) => self.count(job, result)?,
                None => paged.push(job),
            }
        }
        let mut results = copy_singly(self.source, paged);
        while let Some((job, result)) = results.next().await {
            self.count(job, result)?;
        }
        Ok(())
    }

    fn count(&mut self, job: &Job, result: Result<bool, Failure>) -> Result<(), Failure> {
        match result {
            Ok(has_changed) => self.report.count(&job.to, &job.source, has_changed),
            Err(failure) => self.fail(&job.from, job.to.as_str(), failure)?,
        }
        self.progress.set(self.report.copied());
        Ok(())
    }

    /// Reports that `from` was not copied to `to`. Fails if the command must stop.
    fn fail(&mut self, from: &Key, to: &str, failure: Failure) -> Result<(), Failure> {
        self.report.failed += 1;
        self.failed_directories.extend(is_marker(from).then(|| from.clone()));
        self.key_loop.fail(to, failure)
    }
}

/// The result of [`copy_blob`].
type Copied = Result<bool, Failure>;

/// Looks up the next blobs while the earlier ones are committed. A job has no result if a batch omits its source.
fn copy_in_batches<'a>(
    source: &'a KeyView,
    jobs: &'a [Job],
) -> BoxStream<'a, Result<(&'a Job, Option<Copied>), ClientError>> {
    let copy = move |(job, blob, old): FoundJob<'a>| async move {
        let Some(blob) = blob else { return Ok((job, None)) };
        Ok((job, Some(copy_blob(source.client(), Arc::new(blob), &job.to, job.target, old.as_ref()).await)))
    };
    let batches = stream::iter(jobs.chunks(LOOKUP_KEYS)).then(move |batch| look_up(source, batch).boxed()).boxed();
    let found = batches.map_ok(|batch| stream::iter(batch).map(Ok)).try_flatten().boxed();
    found.map_ok(copy).try_buffer_unordered(CONCURRENT_KEYS).boxed()
}

/// Copies blobs that need lookups of their own, because they have extent pages.
fn copy_singly<'a>(source: &'a KeyView, jobs: Vec<&'a Job>) -> BoxStream<'a, (&'a Job, Copied)> {
    let copy = move |job: &'a Job| look_up_and_copy(source, job).map(move |result| (job, result));
    stream::iter(jobs).map(copy).buffer_unordered(CONCURRENT_PAGED_BLOBS).boxed()
}

async fn look_up_and_copy(source: &KeyView, job: &Job) -> Copied {
    let client = source.client();
    let blob =
        source.look_up(&job.from).await?.ok_or_else(|| ClientError::KeyNotFound { key: job.from.to_string() })?;
    let old = job.target.look_up(client, &job.to, &job.source).await?;
    copy_blob(client, Arc::new(blob), &job.to, job.target, old.as_ref()).await
}

async fn look_up<'a>(source: &KeyView, jobs: &'a [Job]) -> Result<Vec<FoundJob<'a>>, ClientError> {
    let present = source.client().view();
    let sources: Vec<Key> = jobs.iter().map(|job| job.from.clone()).collect();
    let similar: Vec<Key> =
        jobs.iter().filter(|job| job.target.may_equal(&job.source)).map(|job| job.to.clone()).collect();
    let (blobs, old) = future::join(source.look_up_many(&sources), present.look_up_many(&similar)).await;
    let mut old = or_default_if_denied(old)?.into_iter();
    let mut old_of = |job: &Job| if job.target.may_equal(&job.source) { old.next().flatten() } else { None };
    Ok(jobs.iter().zip(blobs?).map(|(job, blob)| (job, blob, old_of(job))).collect())
}
