//! `cairn changes`: shows recent activity in groups, so that a user finds the point before an accident.

use std::time::Duration;

use cairn_client::{Client, HistoryError, Point};
use cairn_proto::records::{common_directory, prefix_pattern};
use cairn_proto::values;
use cairn_proto::wire::{ChangeSummary, Origin};
use cairn_report::{ExitStatus, Failure, precise_time};
use cairn_undo::key_streams::keys_in_history;
use cairn_undo::{Actor, OriginFields, default_pause_ms, exact_point};
use clap::Args;
use futures_util::TryStreamExt;
use serde::Serialize;

use super::origin_filter::OriginFilter;
use crate::arguments::history_point::{POINT_FORMS, parse_point};
use crate::connection::ClusterArguments;
use crate::names::{Name, Role, resolve_or_here};
use crate::output::{Progress, console, plain_table};

/// Maximum value of `--limit`.
const GROUPS_LIMIT: i64 = 10_000;
/// The pause that ends a group of a server, or of a client that names no command.
const BURST_PAUSE_MS: u64 = 500;

/// Arguments of `cairn changes`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn changes\n  cairn changes photos/ --user ann --program rm\n  \
    cairn changes photos/ --before 14:05 --pause 1m")]
pub(crate) struct ChangesArguments {
    /// A directory, a file, or TEXT* for all keys that begin with TEXT [default: the working directory in a mount, or
    /// else all keys]
    prefix: Option<String>,

    /// Group the commands of a user until this long without a change; 0s shows every step [default: one command, up to
    /// a pause of 1m; 500ms for a server, an editor or an unknown origin]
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

/// The changes of one command or of one burst of a server, and one line of `changes --json`.
#[derive(Debug, Default, Serialize)]
struct Group {
    /// The values for `--at` that select the states just before the first change and just after the last.
    before: String,
    after: String,
    started_at: String,
    #[serde(skip)]
    started_at_ms: u64,
    ended_at: String,
    /// The host and the first word of the purpose of the client that sent the changes, such as `mount`.
    host: String,
    program: String,
    /// The origin of the first change.
    #[serde(rename = "origin")]
    author: OriginFields,
    #[serde(skip)]
    origin: Origin,
    /// The deepest directory that contains all changed keys.
    directory: String,
    created: u64,
    overwritten: u64,
    renamed: u64,
    deleted: u64,
    attributes: u64,
}

/// Forms groups from changes that arrive newest first.
#[derive(Debug, Default)]
struct Grouping {
    pause: Option<Duration>,
    limit: usize,
    groups: Vec<Group>,
    /// The log index of the newest change that the limit excludes.
    omitted: Option<u64>,
}

impl ChangesArguments {
    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let name = resolve_or_here(&mut self.cluster, self.prefix.as_deref(), Role::Prefix).await?;
        let found =
            self.cluster.with_client("changes", async |client| Box::pin(self.collect(client, &name)).await).await?;
        if self.json {
            found.groups.iter().try_for_each(console::json)?;
        } else if found.groups.is_empty() {
            console::line(if self.filter.is_set() {
                "No such changes in the history"
            } else {
                "No changes in the history"
            })?;
        } else {
            console::line(table(&found.groups, &name))?;
        }
        console::flush()?;
        if let Some(index) = found.omitted {
            console::message(format_args!("cairn: changes: for earlier ones, add --before {}", exact_point(index)));
        }
        Ok(ExitStatus::Done)
    }

    async fn collect(&self, client: &Client, name: &Name) -> Result<Grouping, Failure> {
        let is_file = is_file(client, name).await?;
        let prefix = if is_file { name.text() } else { name.prefix() };
        let mut through = match &self.before {
            _ if client.cluster_settings().await?.history_ms() == 0 => return Err(HistoryError::Off.into()),
            Some(point) => client.view_at(point).await?.index().unwrap_or(0),
            None => 0,
        };
        let mut grouping = Grouping { pause: self.pause, limit: self.limit.into(), ..Grouping::default() };
        let mut progress = Progress::counter("changes read");
        loop {
            let page = client.changes(prefix, through).await?;
            progress.advance(page.changes.len());
            through = page.continue_through;
            let mut changes = page.changes.iter().map(|change| (change, origin_of(change)));
            if !changes.all(|(change, origin)| grouping.add(change, &origin, self.filter.accepts(&origin)))
                || through == 0
            {
                if grouping.groups.is_empty() && !is_file && !self.filter.is_set() {
                    name.check_rule(client).await?;
                }
                return Ok(grouping);
            }
        }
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

impl Grouping {
    /// Adds the next older change, if it `is_selected`. Returns false once the limit is reached and no group can grow.
    fn add(&mut self, change: &ChangeSummary, origin: &Origin, is_selected: bool) -> bool {
        let pause = self.pause;
        let is_near = |group: &Group| {
            let pause = pause.unwrap_or_else(|| Duration::from_millis(default_pause_ms(&group.origin, BURST_PAUSE_MS)));
            Duration::from_millis(group.started_at_ms.abs_diff(change.at_ms)) < pause
        };
        if !is_selected {
            return self.omitted.is_none() || self.groups.iter().any(is_near);
        }
        let actor_of = if pause.is_some() { Actor::of_client } else { Actor::of };
        let actor = actor_of(origin, &change.program);
        let position = self.groups.iter().rposition(|group| actor_of(&group.origin, &group.program) == actor);
        let own = position.map(|position| &mut self.groups[position]);
        if let Some(group) = own.filter(|group| is_near(group)) {
            group.prepend(change, origin);
        } else if self.groups.len() < self.limit {
            self.groups.push(Group::ending_with(change, origin));
        } else {
            self.omitted.get_or_insert(change.index);
            return self.groups.iter().any(is_near);
        }
        true
    }
}

/// Returns the origin of a change, or else its client.
fn origin_of(change: &ChangeSummary) -> Origin {
    change.origin.clone().unwrap_or_default().or_client(&change.host, &change.program)
}

impl Group {
    fn ending_with(change: &ChangeSummary, origin: &Origin) -> Self {
        let ChangeSummary { host, program, directory, .. } = change.clone();
        let (after, ended_at) = (exact_point(change.index), precise_time(change.at_ms));
        let mut group = Self { after, ended_at, host, program, directory, origin: origin.clone(), ..Self::default() };
        group.prepend(change, origin);
        group
    }

    fn prepend(&mut self, change: &ChangeSummary, origin: &Origin) {
        self.author = origin.into();
        self.before = exact_point(change.index.saturating_sub(1));
        (self.started_at, self.started_at_ms) = (precise_time(change.at_ms), change.at_ms);
        self.directory.truncate(common_directory(&change.directory, &self.directory).len());
        self.created += change.created;
        self.overwritten += change.overwritten;
        self.renamed += change.renamed;
        self.deleted += change.deleted;
        self.attributes += change.attributes;
    }
}

fn table(groups: &[Group], given: &Name) -> String {
    let mut table = plain_table(&["POINT BEFORE", "STARTED AT", "HOST", "USER", "PROGRAM", "DIRECTORY", "CHANGES"]);
    for group in groups {
        let counts = [
            (group.created, "created"),
            (group.overwritten, "overwritten"),
            (group.renamed, "renamed"),
            (group.deleted, "deleted"),
            (group.attributes, "with new attributes"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0).map(|(count, kind)| format!("{count} {kind}"));
        let counts = counts.collect::<Vec<_>>().join(", ");
        let OriginFields { host, user, program } = &group.author;
        let directory = if group.directory.is_empty() { "".into() } else { given.show(&group.directory) };
        let [host, user, program, directory] = [host.as_str(), user, program, &directory]
            .map(|name| if name.is_empty() { "-".to_owned() } else { console::name_in_message(name).into_owned() });
        table.add_row([&group.before, &group.started_at, &host, &user, &program, &directory, &counts]);
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::{ChangeSummary, Duration, Grouping, origin_of};

    #[test]
    fn only_a_pause_of_its_own_host_ends_a_group() {
        let mut grouping = Grouping { pause: Some(Duration::from_millis(500)), limit: 2, ..Grouping::default() };
        let changes = [(9, 2900, "a"), (8, 2800, "b"), (7, 2700, "c"), (6, 2500, "a"), (5, 1500, "a")];
        let continues = changes.map(|(index, at_ms, host)| {
            let change = ChangeSummary { index, at_ms, host: host.to_owned(), deleted: 1, ..ChangeSummary::default() };
            grouping.add(&change, &origin_of(&change), true)
        });
        assert_eq!((continues, grouping.omitted), ([true, true, true, true, false], Some(7)));
        let groups: Vec<_> = grouping.groups.iter().map(|group| (group.before.as_str(), group.deleted)).collect();
        assert_eq!(groups, [("point:5", 2), ("point:7", 1)]);
    }
}
