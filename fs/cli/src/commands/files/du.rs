//! `cairn du`, which adds up the keys under a prefix.

mod directories;

use cairn_client::{Client, ClientError, KeyView, Point, Scope};
use cairn_health::VersionCounts;
use cairn_proto::records::prefix_pattern;
use cairn_report::{ExitStatus, Failure, plural, size};
use cairn_undo::object_versions::VersionsOf;
use clap::Args;
use serde::Serialize;

use crate::arguments::history_point::{AtArguments, earlier_view, parse_point};
use crate::connection::ClusterArguments;
use crate::keys::object_versions::count_versions;
use crate::names::{Name, Role, resolve_or_here};
use crate::output::{Progress, console};

/// Number of keys per list request.
const LIST_PAGE_SIZE: u32 = 10_000;

/// Arguments of `cairn du`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cairn du\n  cairn du photos/ --json\n  cairn du --depth 2\n  cairn du projects/ --since 1d"
)]
pub(crate) struct DuArguments {
    /// A directory, a file, or TEXT* for all keys that begin with TEXT [default: the working directory in a mount, or
    /// else all keys]
    prefix: Option<String>,

    /// List the directory PREFIX, and those up to N levels below it, by size
    #[arg(short, long, alias = "max-depth", value_name = "N")]
    depth: Option<usize>,

    /// List the directories by their growth since POINT; see --at [default depth: 1]
    #[arg(long, value_name = "POINT", value_parser = parse_point)]
    since: Option<Point>,

    #[command(flatten)]
    at: AtArguments,

    /// Print the result as JSON, with one line for each directory
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The output of `du --json`.
#[derive(Debug, Serialize)]
struct DuReport<'a> {
    prefix: &'a str,
    keys: u64,
    /// The size of the files without their holes, as a quota counts it.
    bytes: u64,
    /// Absent if there are none, and with `--at`.
    #[serde(flatten)]
    versions: Option<VersionCounts>,
}

/// The number and size of some files.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TotalUsage {
    pub(super) keys: u64,
    pub(super) size_bytes: u64,
    /// The size without holes.
    stored_bytes: u64,
}

impl DuArguments {
    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let name = resolve_or_here(&mut self.cluster, self.prefix.as_deref(), Role::Prefix).await?;
        if self.depth.is_some() || self.since.is_some() {
            return self.cluster.with_client("du", async |client| self.list_directories(client, &name).await).await;
        }
        let report = self.cluster.with_client("du", async |client| Box::pin(self.count(client, &name)).await).await?;
        console::print_result(self.json, &report, || {
            let versions = report.versions.and_then(|counts| counts.text()).map(|text| format!(", plus {text}"));
            format!("{} in {}{}", size(report.bytes), plural(report.keys, "key"), versions.unwrap_or_default())
        })
    }

    async fn list_directories(&self, client: &Client, name: &Name) -> Result<ExitStatus, Failure> {
        let prefix = name.prefix();
        let view = self.at.view(client, prefix).await?;
        let earlier = earlier_view(&view, prefix, self.since.as_ref()).await?;
        let rows = directories::rows(&self.at, &view, earlier.as_ref(), prefix, self.depth.unwrap_or(1)).await?;
        if self.json {
            rows.iter().try_for_each(console::json)?;
        } else {
            console::line(directories::text(&rows, name))?;
        }
        Ok(ExitStatus::Done)
    }

    /// Counts the directory `name`, or else the file.
    async fn count<'a>(&self, client: &Client, name: &'a Name) -> Result<DuReport<'a>, Failure> {
        let start = if name.may_be_directory() { name.prefix() } else { name.text() };
        let view = self.at.view(client, start).await?;
        if name.may_be_directory() {
            let report = self.count_prefix(&view, name.prefix()).await?;
            if report.keys > 0 || report.versions.is_some() || !name.may_be_file() {
                return Ok(report);
            }
        }
        let key = name.key()?;
        let file = match view.entry(&key).await {
            // The access key or a snapshot may cover only the directory.
            Err(ClientError::AccessDenied { .. } | ClientError::Refused { .. }) => None,
            Err(error) => return Err(error.into()),
            Ok(file) => self.at.check_exact(&view, Scope::Key(&key)).await.map(|()| file)?,
        };
        let versions = Self::count_former(&view, VersionsOf::Key(name.text())).await?;
        if file.is_none() && versions.is_none() {
            return Err(Failure::NotFound(format!("no file or directory has this name; {}", name.both_spellings())));
        }
        let bytes = file.map_or(0, |file| file.stored_bytes());
        Ok(DuReport { prefix: name.text(), keys: file.is_some().into(), bytes, versions })
    }

    /// Counts the noncurrent versions and delete markers, if there are any and `view` is the present.
    async fn count_former(view: &KeyView, selection: VersionsOf<'_>) -> Result<Option<VersionCounts>, ClientError> {
        let versions = match view.index() {
            None => Some(count_versions(selection.recorded(view.client())).await?),
            Some(_) => None,
        };
        Ok(versions.filter(|counts| counts.noncurrent_versions + counts.delete_markers > 0))
    }

    /// Uses the counters of a quota with exactly this prefix, and otherwise lists the keys.
    async fn count_prefix<'a>(&self, view: &KeyView, prefix: &'a str) -> Result<DuReport<'a>, Failure> {
        let versions = Self::count_former(view, VersionsOf::Prefix(prefix)).await?;
        // A quota does not count current and noncurrent versions separately.
        let quota = view.client().quotas_over(prefix).await?.pop().filter(|_| versions.is_none());
        if let Some(quota) = quota.filter(|quota| quota.counted && quota.prefix == prefix && view.index().is_none()) {
            return Ok(DuReport { prefix, keys: quota.used_keys, bytes: quota.used_bytes, versions });
        }
        let total = total_usage(view, &prefix_pattern(prefix)).await?;
        self.at.check_exact(view, Scope::Pattern(&prefix_pattern(prefix))).await?;
        Ok(DuReport { prefix, keys: total.keys, bytes: total.stored_bytes, versions })
    }
}

/// Lists the keys that match `pattern` and adds them up.
pub(super) async fn total_usage(view: &KeyView, pattern: &str) -> Result<TotalUsage, ClientError> {
    let (mut total, mut after, mut progress) = (TotalUsage::default(), None, Progress::counter("keys counted"));
    loop {
        let page = view.list(pattern, after.as_ref(), LIST_PAGE_SIZE).await?;
        for (_, stamped) in &page.keys {
            total.keys += 1;
            total.size_bytes = total.size_bytes.saturating_add(stamped.entry.size_bytes);
            total.stored_bytes += stamped.stored_bytes();
        }
        progress.set(total.keys);
        after = page.continue_after;
        if after.is_none() {
            return Ok(total);
        }
    }
}
