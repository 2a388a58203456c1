use std::time::Duration;

use cairn_client::{Client, ClientError, RecodeGoal, Recoded};
use cairn_codec::Layout;
use cairn_master::plan::ChunkCounts;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Key, KeyEntry, Pool, checked_layout, wire_layout};
use cairn_proto::{RefusalCause, wire};
use cairn_report::{ExitStatus, Failure, KeyLoop, Reporter, plural, size, stops_uploads};
use clap::Args;
use futures_util::stream;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::du::total_usage;
use crate::connection::CopyArguments;
use crate::names::{KEY_SCHEME, Role, resolve};
use crate::output::{ConsoleReporter, Progress, console};

/// Number of keys per list request.
const LIST_PAGE_SIZE: u32 = 1000;
/// Number of files rewritten concurrently. The nodes apply a bandwidth limit to each, so with a limit it is one.
const CONCURRENT_FILES: usize = 8;
/// Maximum number of times that a file is copied, if writers keep changing it.
const ATTEMPTS_PER_FILE: usize = 3;
/// Maximum number of listings of the exposed data, of which the last must be empty. A rename can hide a file from one.
const EXPOSED_PASSES: usize = 4;
/// Time for which open writes in an exposed layout may end by themselves, as those that clients open in advance do.
const OPEN_WRITES_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const VERSIONS_OMITTED: &str = "former versions keep their layout; an administrator can recode them";

/// Arguments of `cairn recode`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn recode --exposed\n  cairn recode '*' --layout 6+3\n  \
                  cairn recode 'archive/*' --layout 10+4 --bandwidth 50MiB\n  cairn recode 'old/*' --pool default")]
pub(crate) struct RecodeArguments {
    /// A file, a directory or a pattern, as in `cairn ls`; also selects versions, snapshots and the history
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    #[arg(required_unless_present = "exposed")]
    pattern: Option<String>,

    /// Recode only the data whose layout no longer fits the hosts and disks, as reported by `cairn status`. If that
    /// includes the default layout that `cairn server` chose, change it first
    #[arg(long, conflicts_with = "layout")]
    exposed: bool,

    /// Number of data and code chunks [default: the layout of the data's pool]
    #[arg(long, value_name = "N+M")]
    layout: Option<Layout>,

    /// Move the data to this pool, unless a placement rule keeps it in another; needs an administrator
    #[arg(long, value_name = "NAME", conflicts_with = "exposed")]
    pool: Option<Pool>,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    copying: CopyArguments,
}

/// The output of `recode --json`.
#[derive(Debug, Default, Serialize)]
struct RecodeReport {
    recoded_files: u64,
    recoded_bytes: u64,
    /// Files that already had the layout and the pool, or have no data.
    skipped_files: u64,
    /// Files that were deleted or renamed after they were listed.
    vanished_files: u64,
    failed_files: u64,
    /// The failed files that are locked, and would survive fewer failures.
    locked_files: u64,
    /// The same figures for the contents that only object versions, snapshots or the history keep.
    recoded_versions: u64,
    recoded_version_bytes: u64,
    skipped_versions: u64,
    failed_versions: u64,
    locked_versions: u64,
    /// The work that remains although no file has failed, with the next step.
    unfinished: Option<String>,
}

impl RecodeArguments {
    pub(crate) fn subject(&self) -> String {
        format!("recode {}", console::name_in_message(self.pattern()))
    }

    fn pattern(&self) -> &str {
        self.pattern.as_deref().unwrap_or("*")
    }

    /// Returns the new layout and pool, and the size of the files if it is known in advance.
    async fn prepare(&self, client: &Client) -> Result<(RecodeGoal, Option<u64>), Failure> {
        let pools = client.status_for(wire::StatusScope::Capacity).await?.pools;
        let names: Vec<&str> = pools.iter().map(|pool| pool.name.as_str()).collect();
        if let Some(pool) = self.pool.filter(|pool| !pool.is_default() && !names.contains(&&*pool.to_string())) {
            let known = if names.is_empty() { Pool::DEFAULT.to_string() } else { names.join(", ") };
            let why = format!("the pool {pool} does not exist; choose one of: {known}");
            return Err(ClientError::Refused { what: "move the files", why }.into());
        }
        let prefers_pool_layout = self.layout.is_none() && !pools.is_empty();
        let goal = |layout| RecodeGoal { layout, prefers_pool_layout, pool: self.pool };
        if self.exposed {
            return Ok((goal(fit_default_layout(client).await?), None));
        }
        let layout = with_sizes_of(self.layout, client.default_layout().await?)?;
        let total = total_usage(&client.view(), self.pattern()).await?;
        Ok((goal(layout), Some(total.size_bytes)))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let text = self.pattern.take();
        let name = resolve(self.copying.cluster_mut(), text.as_deref().unwrap_or(KEY_SCHEME), Role::Pattern).await?;
        let cluster = self.copying.clone().cluster();
        let recode = async |client: &Client| {
            let name = name.or_directory(&client.view()).await?;
            self.pattern = Some(name.tree_pattern()).filter(|pattern| !pattern.is_empty());
            self.recode_all(client, if text.is_some() { &name } else { &ConsoleReporter }).await
        };
        Box::pin(cluster.with_client("recode", recode)).await
    }

    /// Recodes the data, continuing after a failure of one file. The last failure determines the exit code, which is
    /// that of `NotReady` if other work remains.
    async fn recode_all(&self, client: &Client, reporter: &dyn Reporter) -> Result<ExitStatus, Failure> {
        let (goal, total_bytes) = self.prepare(client).await?;
        let concurrent_files = if self.copying.is_limited() { 1 } else { CONCURRENT_FILES };
        let mut key_loop = KeyLoop::new(reporter, "recode", concurrent_files).also_stopping_at(|error| {
            stops_uploads(error) || (matches!(error, ClientError::Refused { .. }) && !is_locked(error))
        });
        let (mut report, mut omits_versions) = (RecodeReport::default(), false);
        for pass in 1..=EXPOSED_PASSES {
            let listed_before = report.listed();
            Box::pin(self.recode_current(client, goal, total_bytes, &mut key_loop, &mut report)).await?;
            omits_versions = !Box::pin(self.recode_former(client, goal, &mut key_loop, &mut report)).await?;
            if !self.exposed || report.listed() == listed_before || key_loop.failed_keys() > 0 {
                break;
            }
            if pass == EXPOSED_PASSES {
                let why = "exposed files keep changing; stop their writers, and run the command again";
                report.unfinished = Some(why.to_owned());
            }
        }
        if !self.exposed && report.listed() == 0 {
            return Err(ClientError::KeyNotFound { key: self.pattern().to_owned() }.into());
        }
        if report.unfinished.is_none() && self.exposed {
            let deadline = Instant::now() + OPEN_WRITES_TIMEOUT;
            loop {
                let status = client.status_for(wire::StatusScope::Health).await?;
                report.unfinished = self.remaining_work(&status, omits_versions);
                if report.unfinished.is_none() || status.degraded_writes == 0 || Instant::now() >= deadline {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        if omits_versions && (report.unfinished.is_none() || key_loop.failed_keys() > 0) {
            console::warning(VERSIONS_OMITTED);
        }
        console::print_result(self.json, &report, || report.text(goal))?;
        match report.unfinished {
            Some(why) if key_loop.failed_keys() == 0 => Err(Failure::new(ExitStatus::NotReady, why)),
            _ => Ok(key_loop.status()),
        }
    }

    /// Returns the exposed data that no listing has shown, with the next step.
    fn remaining_work(&self, status: &wire::GetStatusResponse, omits_versions: bool) -> Option<String> {
        // The status does not count by key, so only the listings can show what a narrower pattern leaves.
        if self.pattern() != "*" {
            return None;
        }
        if omits_versions && status.tolerance.as_ref().is_some_and(|found| found.exposed_versions > 0) {
            return Some(VERSIONS_OMITTED.to_owned());
        }
        // While all nodes work, only its layout keeps an open file degraded.
        let is_whole = status.nodes.iter().all(|node| node.state() == wire::NodeState::Active);
        (is_whole && status.degraded_writes > 0).then(|| {
            let files = plural(status.degraded_writes, "open file");
            format!("cannot recode {files}; close them (see cairn client list), and run the command again")
        })
    }

    /// Recodes the files that the keys have now.
    async fn recode_current(
        &self,
        client: &Client,
        goal: RecodeGoal,
        total_bytes: Option<u64>,
        key_loop: &mut KeyLoop<'_>,
        report: &mut RecodeReport,
    ) -> Result<(), Failure> {
        let (progress, mut after) = (Progress::new("recode", total_bytes), None);
        loop {
            let page = if self.exposed {
                client.list_exposed(self.pattern(), after.as_ref(), LIST_PAGE_SIZE).await?.into()
            } else {
                client.list(self.pattern(), after.as_ref(), LIST_PAGE_SIZE).await?
            };
            let recode = async |key: &Key, KeyEntry { size_bytes, .. }| {
                (recode_file(client, key, size_bytes, goal, progress.part()).await, size_bytes)
            };
            key_loop.run(stream::iter(page.keys), recode, |_, (outcome, bytes)| report.count(outcome, bytes)).await?;
            report.failed_files = key_loop.failed_keys();
            after = page.continue_after;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Recodes the contents that no key has now. They come last, because a file may be overwritten meanwhile.
    /// Returns false if the access key may not list them.
    async fn recode_former(
        &self,
        client: &Client,
        goal: RecodeGoal,
        key_loop: &mut KeyLoop<'_>,
        report: &mut RecodeReport,
    ) -> Result<bool, Failure> {
        let (pattern, only_exposed) = (self.pattern().to_owned(), self.exposed);
        let mut request = wire::ListFormerBlobsRequest { pattern, only_exposed, ..Default::default() };
        let progress = Progress::new("recode versions", None);
        loop {
            let page = match client.list_former_blobs(request.clone()).await {
                Ok(page) => page,
                Err(ClientError::AccessDenied { .. }) => return Ok(false),
                Err(error) => return Err(error.into()),
            };
            let blobs = page.blobs.into_iter().map(|blob| (format!("{} (former version)", blob.key), blob));
            let recode = async |_: &String, blob: wire::FormerBlob| {
                (recode_version(client, &blob, goal, progress.part()).await, blob.size_bytes)
            };
            key_loop
                .run(stream::iter(blobs), recode, |_, (outcome, bytes)| report.count_version(outcome, bytes))
                .await?;
            report.failed_versions = key_loop.failed_keys() - report.failed_files;
            if page.continue_after.is_empty() {
                return Ok(true);
            }
            request.start_after = page.continue_after;
        }
    }
}

fn is_locked(error: &ClientError) -> bool {
    error.has_cause(RefusalCause::VersionLocked)
}

/// Returns the default layout, after changing an automatic one that would expose the recoded files too.
async fn fit_default_layout(client: &Client) -> Result<Layout, ClientError> {
    let status = client.status_for(wire::StatusScope::Health).await?;
    let mut layout = status.default_layout.unwrap_or_default();
    if status.tolerance.as_ref().is_some_and(|tolerance| tolerance.exposes_new_files) {
        let fitting = ChunkCounts::fitting_cluster(&status);
        let settings = client.change_cluster_settings(fitting.automatic_setting()).await?;
        (layout.data, layout.code) = (settings.data(), settings.code());
        console::message(format_args!("cairn: recode: new files now get layout {fitting}"));
    }
    checked_layout(&layout).map_err(|error| ClientError::InvalidLayout { why: error.to_string() })
}

/// Returns the `requested` numbers of chunks with the cluster's cell and stripe sizes.
fn with_sizes_of(requested: Option<Layout>, cluster: Layout) -> Result<Layout, ClientError> {
    let wire::Layout { data, code, .. } = wire_layout(&requested.unwrap_or(cluster));
    let wire::Layout { cell_size_bytes, stripe_size_bytes, .. } = wire_layout(&cluster);
    Layout::new(data, code, cell_size_bytes, stripe_size_bytes)
        .map_err(|error| ClientError::InvalidLayout { why: error.to_string() })
}

/// Recodes one file, and advances `progress` by exactly its listed size.
async fn recode_file(
    client: &Client,
    key: &Key,
    listed_bytes: u64,
    goal: RecodeGoal,
    mut progress: Progress,
) -> Result<Recoded, ClientError> {
    let mut unreported = listed_bytes;
    let mut advance = |bytes: u64| {
        let bytes = bytes.min(unreported);
        unreported -= bytes;
        progress.advance(usize::try_from(bytes).unwrap_or(usize::MAX));
    };
    let mut outcome = client.recode_key(key, goal, &mut advance).await;
    for _ in 1..ATTEMPTS_PER_FILE {
        if !matches!(outcome, Err(ClientError::KeyChanged { .. } | ClientError::TargetsLost { .. })) {
            break;
        }
        outcome = client.recode_key(key, goal, &mut advance).await;
    }
    advance(u64::MAX);
    outcome
}

async fn recode_version(
    client: &Client,
    blob: &wire::FormerBlob,
    goal: RecodeGoal,
    mut progress: Progress,
) -> Result<Recoded, Failure> {
    let invalid = |error| Failure::new(ExitStatus::Failed, format!("the masters sent an invalid blob id: {error}"));
    let advance = |bytes: u64| progress.advance(usize::try_from(bytes).unwrap_or(usize::MAX));
    Ok(client.recode_blob(BlobId::from_wire(&blob.id).map_err(invalid)?, goal, advance).await?)
}

impl RecodeReport {
    /// Returns the number of files and versions that the listings have returned.
    fn listed(&self) -> u64 {
        let versions = self.recoded_versions + self.skipped_versions + self.failed_versions;
        versions + self.recoded_files + self.skipped_files + self.vanished_files + self.failed_files
    }

    fn count_version(&mut self, outcome: Result<Recoded, Failure>, size_bytes: u64) -> Result<(), Failure> {
        self.locked_versions += u64::from(matches!(&outcome, Err(Failure::Client(error)) if is_locked(error)));
        if outcome? == Recoded::Rewritten {
            self.recoded_versions += 1;
            self.recoded_version_bytes += size_bytes;
        } else {
            self.skipped_versions += 1;
        }
        Ok(())
    }

    fn count(&mut self, outcome: Result<Recoded, ClientError>, size_bytes: u64) -> Result<(), Failure> {
        match outcome {
            Ok(Recoded::Rewritten) => {
                self.recoded_files += 1;
                self.recoded_bytes += size_bytes;
            }
            Ok(_) => self.skipped_files += 1,
            Err(ClientError::KeyNotFound { .. }) => self.vanished_files += 1,
            Err(error) => {
                self.locked_files += u64::from(is_locked(&error));
                if let ClientError::KeyChanged { .. } = error {
                    let why = format!("{error}; pause that writer, and run the command again");
                    return Err(Failure::new(Failure::from(error).exit_status(), why));
                }
                return Err(error.into());
            }
        }
        Ok(())
    }

    fn text(&self, goal: RecodeGoal) -> String {
        let mut done = format!("{} ({})", plural(self.recoded_files, "file"), size(self.recoded_bytes));
        if self.recoded_versions > 0 {
            let (versions, bytes) = (plural(self.recoded_versions, "former version"), size(self.recoded_version_bytes));
            done = format!("{done} and {versions} ({bytes})");
        }
        let done = match goal {
            RecodeGoal { pool: Some(pool), .. } => format!("{done} recoded into the pool {pool}"),
            RecodeGoal { prefers_pool_layout: true, .. } => format!("{done} recoded to the layout of each pool"),
            RecodeGoal { layout, .. } => format!("{done} recoded to {layout}"),
        };
        let skipped = (self.skipped_files > 0).then(|| format!("{} needed no change", self.skipped_files));
        let locked = self.locked_files + self.locked_versions;
        let failed = self.failed_files + self.failed_versions - locked;
        // A placement rule would refuse the same files again.
        let next_step = if goal.pool.is_some() { "see the errors above" } else { "run the command again" };
        let failed = (failed > 0).then(|| format!("{failed} failed; {next_step}"));
        let locked = (locked > 0).then(|| format!("{locked} cannot get this layout while locked"));
        let vanished =
            (self.vanished_files > 0).then(|| format!("{} were deleted or renamed meanwhile", self.vanished_files));
        [Some(done), skipped, vanished, locked, failed].into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}
