//! `cairn changes`: shows recent activity in groups, so that a user finds the point before an accident.

use std::time::Duration;

use cairn_client::{Client, HistoryError, Point};
use cairn_mount::filesystem::origin_of_this_process;
use cairn_proto::records::prefix_pattern;
use cairn_proto::values;
use cairn_report::{ExitStatus, Failure};
use cairn_undo::key_streams::keys_in_history;
use cairn_undo::{Activity, ActivityLine, OriginFields, Search, exact_point};
use clap::Args;
use futures_util::TryStreamExt;

use super::origin_filter::OriginFilter;
use crate::arguments::history_point::{POINT_FORMS, parse_point};
use crate::connection::ClusterArguments;
use crate::names::{Name, Role, resolve_or_here};
use crate::output::{console, plain_table};

/// Maximum value of `--limit`.
const GROUPS_LIMIT: i64 = 10_000;

/// Arguments of `cairn changes`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn changes\n  cairn changes photos/ --user ann --program rm\n  \
    cairn changes photos/ --before 14:05 --pause 1m")]
pub(crate) struct ChangesArguments {
    /// A directory, a file, or TEXT* for all keys that begin with TEXT [default: the working directory in a mount, or
    /// else all keys]
    prefix: Option<String>,

    /// End each change after this long without activity, and join the destructive changes of a user that follow each
    /// other sooner; 0s shows every step [default: one typed line; 1s inside a server or an editor]
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    pause: Option<Duration>,

    #[command(flatten)]
    filter: OriginFilter,

    /// Maximum number of groups
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=GROUPS_LIMIT), default_value_t = 20)]
    limit: u16,

    #[arg(long, value_name = "POINT", value_parser = parse_point, help = format!("Show the changes up to POINT: {POINT_FORMS}"))]
    before: Option<Point>,

    /// Print one JSON object per line
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl ChangesArguments {
    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        self.cluster.allow_route_through_mount();
        let name = resolve_or_here(&mut self.cluster, self.prefix.as_deref(), Role::Prefix).await?;
        let found =
            self.cluster.with_client("changes", async |client| Box::pin(self.collect(client, &name)).await).await?;
        if self.json {
            found.lines.iter().try_for_each(console::json)?;
        } else if found.lines.is_empty() {
            console::line(if self.filter.is_set() {
                "No such changes in the history"
            } else {
                "No changes in the history"
            })?;
        } else {
            console::line(table(&found.lines, &name))?;
        }
        console::flush()?;
        if found.is_cut {
            console::warning(format_args!("too many keys have changed, so the oldest lines may have begun earlier"));
        }
        if let Some(index) = found.omitted {
            console::message(format_args!("cairn: changes: for earlier ones, add --before {}", exact_point(index)));
        }
        Ok(ExitStatus::Done)
    }

    async fn collect(&self, client: &Client, name: &Name) -> Result<Activity, Failure> {
        let is_file = is_file(client, name).await?;
        if client.cluster_settings().await?.history_ms() == 0 {
            return Err(HistoryError::Off.into());
        }
        // The working directory may be above all that the user can list.
        let top = if self.prefix.is_none() { name.widest_readable(client).await? } else { String::new() };
        let directory = if top.len() > name.prefix().len() { top.as_str() } else { name.prefix() };
        if directory != name.prefix() {
            name.note_limit(directory);
        }
        // A listing reports the log index of the present.
        client.list(&prefix_pattern(if is_file { name.text() } else { directory }), None, 1).await?;
        let now = match (&self.before, client.observed_index()) {
            (Some(point), now) => client.view_at(point).await?.index().map_or(now, |index| index.min(now)),
            (None, now) => now,
        };
        let search = Search {
            pause_ms: self.pause.map(|pause| u64::try_from(pause.as_millis()).unwrap_or(u64::MAX)),
            limit: self.limit.into(),
            caller: origin_of_this_process().fields().clone(),
            ..Search::default()
        };
        let prefix = if is_file { format!("{}/", name.text()) } else { directory.to_owned() };
        let place = (if is_file { name.text() } else { "" }, prefix.as_str(), now);
        let found = Activity::read(client, name, place, &search, |origin| self.filter.accepts(origin)).await?;
        if found.lines.is_empty() && !is_file && !self.filter.is_set() {
            name.check_rule(client).await?;
        }
        Ok(found)
    }
}

/// Returns whether `name` is or was a file, and no directory. The masters select changes only by prefix.
async fn is_file(client: &Client, name: &Name) -> Result<bool, Failure> {
    if !name.may_be_file() || !name.may_be_directory() {
        return Ok(name.may_be_file());
    }
    let pattern = prefix_pattern(name.prefix());
    let is_directory = !client.list(&pattern, None, 1).await?.keys.is_empty()
        || keys_in_history(client, &pattern).try_next().await?.is_some();
    Ok(!is_directory && !client.all_versions(&name.key()?).await?.is_empty())
}

fn table(groups: &[ActivityLine], given: &Name) -> String {
    let mut table = plain_table(&["POINT BEFORE", "STARTED AT", "HOST", "USER", "PROGRAM", "DIRECTORY", "CHANGES"]);
    for group in groups {
        let counts = [
            (group.tally.created, "created"),
            (group.tally.overwritten, "overwritten"),
            (group.tally.renamed, "renamed"),
            (group.tally.deleted, "deleted"),
            (group.tally.attributes, "with new attributes"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0).map(|(count, kind)| format!("{count} {kind}"));
        let counts = counts.collect::<Vec<_>>().join(", ");
        let OriginFields { host, user, program } = &group.origin;
        let directory =
            group.tally.directory.as_deref().filter(|it| !it.is_empty()).map_or_default(|it| given.show(it));
        let [host, user, program, directory] = [host.as_str(), user, program, &directory]
            .map(|name| if name.is_empty() { "-".to_owned() } else { console::name_in_message(name).into_owned() });
        table.add_row([&group.before, &group.started_at, &host, &user, &program, &directory, &counts]);
    }
    table.trim_fmt()
}
