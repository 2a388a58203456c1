//! `cairn undo`: reverses one recent change, and keeps all other work. The planner is in `cairn_undo`.

mod listing;
mod place;

use std::time::Duration;

use cairn_client::{Client, HistoryError};
use cairn_proto::records::{Key, prefix_pattern};
use cairn_proto::security::Right;
use cairn_proto::values;
use cairn_report::{ExitStatus, Failure, plural, quote};
use cairn_undo::{
    Events, HeldState, ParentRestorer, Plan, Report, Search, UNDO_PROGRAM, apply, check_plan, choose, listed_changes,
    omitted_change, plan_undo,
};
use clap::Args;

use self::listing::print_preview;
use self::place::Place;
use super::preview::ask;
use crate::connection::ClusterArguments;
use crate::output::{ConsoleReporter, console};

const DEFAULT_PAUSE: Duration = Duration::from_secs(1);

/// Arguments of `cairn undo`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cairn undo\n  cairn undo /mnt/cairn/project --yes\n  cairn undo project --change 5211"
)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub(crate) struct UndoArguments {
    /// File or directory, which need not exist any more: a path in a mount, or else a key [default: the working
    /// directory in a mount, or else all keys]
    path: Option<String>,

    /// Undo this change from the list [default: the latest]
    #[arg(long, value_name = "NUMBER")]
    change: Option<u64>,

    /// Apply the preview without asking
    #[arg(long)]
    yes: bool,

    /// Also replace files that were changed again later; their present contents stay in the history
    #[arg(long)]
    overwrite: bool,

    /// Include the routine changes of databases, temporary files and files that are rewritten all the time
    #[arg(long)]
    all: bool,

    /// End a change after this long without activity [default: 1s]
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    pause: Option<Duration>,

    /// Maximum number of listed changes
    #[arg(long, value_name = "N", default_value_t = 10)]
    limit: usize,

    /// Continue although a nearly full cluster may permanently drop the replaced files
    #[arg(long)]
    no_undo: bool,

    /// Print the result as JSON, with every key
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl UndoArguments {
    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let place = Place::resolve(self.path.as_deref())?;
        if let Some((mount, _)) = &place.mount {
            self.cluster.prefer_mount(mount);
        }
        place.flush();
        self.cluster.with_client("undo", async |client| Box::pin(self.undo(client, &place)).await).await
    }

    async fn undo(&self, client: &Client, place: &Place) -> Result<ExitStatus, Failure> {
        if client.cluster_settings().await?.history_ms() == 0 {
            return Err(HistoryError::Off.into());
        }
        // The rights may begin at the directory.
        let may_be_file = place.name.is_empty()
            || client.check_rights(&Key::try_from(place.name.as_str())?, &[Right::List, Right::Read]).await.is_ok();
        let prefix = if may_be_file { &place.name } else { &place.prefix };
        let pattern = prefix_pattern(prefix);
        let now = HeldState::new(&client.view(), &pattern).await?.index;
        let pause_ms = u64::try_from(self.pause.unwrap_or(DEFAULT_PAUSE).as_millis()).unwrap_or(u64::MAX);
        let search = Search { number: self.change, pause_ms, includes_routine: self.all };
        let (events, border_ms) = search.read(client, &ConsoleReporter, |key| place.contains(key), prefix, now).await?;
        let changes = search.changes(&events);
        let chosen = choose(&changes, self.change).ok_or_else(|| self.explain_no_change(place, &events))?;
        let listed = listed_changes(&changes, chosen, &border_ms, self.limit);
        // The second session holds the past, and its name marks the keys that it changes as one change.
        let reverse = async |writer: &Client| {
            let plan = plan_undo(writer, &ConsoleReporter, &pattern, &events, chosen, now, self.overwrite).await?;
            let report = Report::new(&listed, chosen, &plan, &events);
            Box::pin(self.confirm_and_apply(writer, place, &plan, report, [chosen.number(), now])).await
        };
        let outcome = Box::pin(self.cluster.with_client(&format!("{UNDO_PROGRAM}{now}"), reverse)).await;
        if let Some(other) = omitted_change(&changes, chosen) {
            let (number, keys) = (other.number(), plural(other.events.len() as u64, "key"));
            console::warning(format_args!(
                "this omits the earlier change {number} of {keys}; if that belongs to the accident, run: {}",
                self.command(&place.argument, number)
            ));
        }
        outcome
    }

    async fn confirm_and_apply(
        &self,
        client: &Client,
        place: &Place,
        plan: &Plan,
        mut report: Report<'_>,
        [number, own_number]: [u64; 2],
    ) -> Result<ExitStatus, Failure> {
        let parents = ParentRestorer::new(client, &ConsoleReporter);
        let settings = parents.settings.preview(&plan.returned).await?;
        if !self.json {
            print_preview(&report, &settings)?;
        }
        let (command, has_work) =
            (self.command(&place.argument, number), !plan.actions.is_empty() || !settings.is_empty());
        check_plan(client, plan, self.no_undo).await?;
        let question = format!("Undo change {number} ({})?", report.summary());
        if has_work && !self.yes && (self.json || ask(&question).await? != Some(true)) {
            report.settings.restored = settings.len() as u64;
            console::print_result(self.json, &report, || format!("to apply: {command}"))?;
            return Err(Failure::Unconfirmed(format!("this would undo change {number} ({})", report.summary())));
        }
        if !plan.actions.is_empty() {
            let wider =
                place.widened(plan.actions.iter().flat_map(|action| action.source().into_iter().chain([&action.key])));
            console::message(format_args!("to undo:   cairn undo --change {own_number} --yes {}", operand(&wider)));
            console::message(format_args!("to resume: {command}"));
            report.undo = Some(own_number);
        }
        let (failed, status) = apply(client, &parents, &plan.actions).await?;
        if !settings.is_empty() {
            parents.settings.restore(&plan.returned).await?;
        }
        (report.preview, report.failed_keys, report.settings) = (false, failed.len(), parents.settings.counts());
        let remaining = (plan.conflicts.len() + failed.len()) as u64;
        console::print_result(self.json, &report, || match remaining {
            0 if !has_work => format!("change {number} is already undone; choose another one with --change"),
            0 => format!("change {number} is undone{}", report.settings.suffix()),
            _ if failed.len() >= plan.actions.len() => {
                format!("no file was changed; {} of change {number} did not return", plural(remaining, "key"))
            }
            _ => {
                format!("change {number} is undone except for {}{}", plural(remaining, "key"), report.settings.suffix())
            }
        })?;
        if !plan.conflicts.is_empty() {
            let next_step = if self.overwrite {
                String::new()
            } else {
                format!("; to replace later work, stop its writers and repeat with --change {number} --overwrite")
            };
            return Err(Failure::Incomplete(format!(
                "skipped {}{next_step}",
                plural(plan.conflicts.len() as u64, "conflict")
            )));
        }
        if report.settings.unrestored > 0 {
            return Err(Failure::Incomplete(
                "some S3 settings are missing; repeat the command when it may restore them".to_owned(),
            ));
        }
        Ok(status)
    }

    /// Returns the command that undoes the change `number`, whatever happens later.
    fn command(&self, path: &str, number: u64) -> String {
        let flags = [(self.all, "--all "), (self.overwrite, "--overwrite "), (self.no_undo, "--no-undo ")];
        let flags: String = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
        let pause = self.pause.map(|pause| format!("--pause {}ms ", pause.as_millis())).unwrap_or_default();
        format!("cairn undo --change {number} --yes {flags}{pause}{}", operand(path))
    }

    fn explain_no_change(&self, place: &Place, events: &Events) -> Failure {
        let subject = if place.name.is_empty() {
            "any key".to_owned()
        } else {
            format!("the key {} or below it", quote(&place.name))
        };
        let next_step = match self.change {
            Some(number) => {
                return Failure::NotFound(format!(
                    "the history has no change {number} at {subject}; omit --change to list the changes"
                ));
            }
            None if !self.all && events.all.iter().any(|event| event.before.is_some()) => {
                "add --all to include routine changes"
            }
            None if place.mount.is_none() && place.name.starts_with(['/', '.']) => {
                "that is no path in a mount of this user or root"
            }
            None if place.name.contains('*') => "name a directory instead of a pattern",
            None => "cairn undo '' searches all keys, and cairn status shows how far back the history reaches",
        };
        Failure::NotFound(format!("the history has no destructive change at {subject}; {next_step}"))
    }
}

/// Quotes the last argument of a printed command.
fn operand(path: &str) -> String {
    format!("{}{}", if path.starts_with('-') { "-- " } else { "" }, quote(path))
}
