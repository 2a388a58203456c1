//! `cairn undo`: reverses one recent change, and keeps all other work. The planner is in `cairn_undo`.

mod listing;
mod place;

use std::time::Duration;

use cairn_client::Client;
use cairn_mount::filesystem::origin_of_this_process;
use cairn_proto::values;
use cairn_proto::wire::Origin;
use cairn_report::{ExitStatus, Failure, Reporter, plural, quote};
use cairn_undo::{Consent, Outcome, Preview, RecentChanges, Remainder, Report, Search};
use clap::Args;

use self::listing::{effect, print_preview, programs};
use self::place::Place;
use super::preview::{is_yes, read_reply};
use crate::connection::ClusterArguments;
use crate::names::{Name, Role, resolve_or_here};
use crate::output::console;

/// Arguments of `cairn undo`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cairn undo\n  cairn undo /mnt/cairn/project --yes\n  cairn undo project --change 5211 --yes"
)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub(crate) struct UndoArguments {
    /// File or directory, which need not exist any more [default: the whole mount at a prompt, the working directory in
    /// a script, and all keys outside a mount]
    path: Option<String>,

    /// Undo this change from the list [default: your newest change that is not undone]
    #[arg(long, value_name = "NUMBER")]
    change: Option<u64>,

    /// Apply the preview without asking; without --change, only if your newest change just deleted files
    #[arg(long)]
    yes: bool,

    /// Also replace files that were changed again later; their present contents stay in the history
    #[arg(long)]
    overwrite: bool,

    /// Include the changes of other users
    #[arg(long)]
    all: bool,

    /// End each change after this long without activity, and join the destructive changes of a user that follow each
    /// other sooner [default: one typed line; 1s inside a server or an editor]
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

/// The end of one preview.
enum Decision {
    Done(ExitStatus),
    /// The user wants to see this change instead.
    Other(u64),
}

impl UndoArguments {
    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let mut caller = origin_of_this_process().fields().clone();
        caller.invoker = sudo_user().unwrap_or(caller.invoker);
        self.cluster.allow_route_through_mount();
        let name = resolve_or_here(&mut self.cluster, self.path.as_deref(), Role::Entry).await?;
        name.check_writable()?;
        loop {
            let undo = async |client: &Client| Box::pin(self.undo(client, &name, caller.clone())).await;
            let decision = self.cluster.with_client("undo", undo).await?;
            match decision {
                Decision::Done(status) => return Ok(status),
                Decision::Other(number) => self.change = Some(number),
            }
        }
    }

    async fn undo(&self, client: &Client, name: &Name, mut caller: Origin) -> Result<Decision, Failure> {
        if let Some(known) = client.relayed_origin().await? {
            caller.user = known.user;
        }
        let top = name.widest_readable(client).await?;
        let whole = Place::directory(&top, name);
        // The working directory may be above all that the user can list.
        let is_whole = self.path.is_none() && (is_typed(&caller) || top.starts_with(name.prefix()));
        let place = &if is_whole { whole } else { Place::of(name) };
        if is_whole && !self.json {
            name.note_limit(&top);
        }
        let open = match whole.flush() {
            // The newest change may be missing from the list, which is harmless only if the user chooses from it.
            Err(failure) if !self.yes || self.change.is_some() => {
                console::warning(format_args!("{failure}; the newest change may be missing"));
                Vec::new()
            }
            open => open?,
        };
        let search = self.search(&caller);
        let recent = RecentChanges::read(client, place.given, (place.name, place.prefix), open, search).await?;
        let mut chosen = recent.choose()?.ok_or_else(|| self.explain_no_change(place))?;
        if recent.is_substitute() && !self.json {
            console::message(format_args!("you have no recent change here, so the list includes other users"));
        }
        chosen.look_around(client, place.given, whole.prefix).await?;
        let reverse = async |writer: &Client| {
            let preview = chosen.preview(writer, place.given, self.overwrite).await?;
            Box::pin(self.confirm_and_apply((place, &whole), &preview, recent.undo_number())).await
        };
        Box::pin(self.cluster.with_client(&chosen.writer_purpose(), reverse)).await
    }

    fn search(&self, caller: &Origin) -> Search {
        Search {
            number: self.change,
            pause_ms: self.pause.map(|pause| u64::try_from(pause.as_millis()).unwrap_or(u64::MAX)),
            of_everyone: self.all,
            limit: self.limit,
            is_unasked: self.yes,
            caller: caller.clone(),
            ..Search::default()
        }
    }

    /// Asks whether to undo the chosen change, until the reply is not an unlisted number. Returns `None` without a
    /// terminal.
    async fn ask(&self, report: &Report<'_>, has_work: bool) -> Result<Option<String>, Failure> {
        let (number, has_others) = (report.change, report.changes.len() > 1);
        let question = match (has_work, has_others) {
            _ if self.yes || self.json => return Ok(None),
            (true, true) => format!("Undo change {number} ({})? [y/N] or another number:", report.summary()),
            (true, false) => format!("Undo change {number} ({})? [y/N]", report.summary()),
            (false, true) => "Nothing of this change can be undone. Another number, or Enter to stop:".to_owned(),
            (false, false) => return Ok(None),
        };
        loop {
            let reply = read_reply(&question).await?;
            match reply.as_ref().and_then(|reply| reply.parse::<u64>().ok()) {
                Some(other) if report.changes.iter().all(|listed| listed.change != other) => {
                    console::message(format_args!("the list has no change {other}"));
                }
                _ => return Ok(reply),
            }
        }
    }

    /// Prints the preview's JSON, or the command that applies it.
    fn print_unapplied(&self, place: &Place<'_>, report: &Report<'_>) -> Result<(), Failure> {
        if report.change == 0 && !self.json {
            return Ok(());
        }
        console::print_result(self.json, report, || format!("to apply: {}", self.command(place, report.change)))
            .map(drop)
    }

    /// Names what the undo leaves: the rest of its change in `whole`, and the next older change.
    fn print_next_steps(&self, (place, whole): (&Place<'_>, &Place<'_>), report: &Report<'_>) {
        if let Some(rest) = &report.elsewhere {
            let path =
                if rest.path.is_empty() { String::new() } else { format!(" ({})", place.given.name(&rest.path)) };
            console::warning(format_args!(
                "the change also affected {} elsewhere{path}; to undo all of it, run: {}",
                plural(rest.keys, "key"),
                self.command(whole, rest.change)
            ));
        }
        // A change that only created files is usually the work that has just been recovered.
        let older = report.older.as_ref().filter(|older| older.counts.keys().any(|kind| *kind != "created"));
        if let Some(older) = older.filter(|_| !report.preview && report.conflicts.is_empty() && report.failed_keys == 0)
        {
            console::message(format_args!(
                "before that, {} {}; to undo that too: {}",
                programs(older),
                effect(older, place.given),
                self.command_with(place, older.change, "")
            ));
        }
    }

    async fn confirm_and_apply(
        &self,
        (place, whole): (&Place<'_>, &Place<'_>),
        preview: &Preview<'_>,
        own_number: u64,
    ) -> Result<Decision, Failure> {
        let mut report = preview.report();
        let (number, command) = (report.change, self.command(place, report.change));
        if !self.json {
            print_preview(&report, preview.settings(), place.given)?;
        }
        let consent = Consent { confirms_preview: !self.yes, waives_undo: self.no_undo };
        let reply = self.ask(&report, preview.has_work()).await?.unwrap_or_default();
        if let Ok(other) = reply.parse::<u64>()
            && other != number
        {
            return Ok(Decision::Other(other));
        }
        if preview.needs_number(consent) {
            self.print_unapplied(place, &report)?;
        }
        let checked = preview.check(consent).await?;
        if preview.has_work() && !self.yes && !is_yes(&reply) && reply.parse() != Ok(number) {
            report.settings.restored = preview.settings().len() as u64;
            self.print_unapplied(place, &report)?;
            self.print_next_steps((place, whole), &report);
            let what = format!("this would undo change {number} ({})", report.summary());
            return Err(if report.ambiguous {
                Failure::usage(format!("{what}; nothing was changed; to confirm, add --change {number} --yes"))
            } else {
                Failure::Unconfirmed(what)
            });
        }
        if !report.actions.is_empty() {
            console::message(format_args!("to resume: {command}"));
        }
        let (wider, mut undo) = (place.widened(preview.keys()), None);
        let announce = || {
            console::message(format_args!("to undo:   cairn undo --change {own_number} --yes {wider}"));
            undo = Some(own_number);
        };
        let outcome = checked.apply_announcing(announce).await?;
        report.undo = undo;
        let Outcome { applied, remainders } = &outcome;
        (report.preview, report.failed_keys, report.settings) = (false, applied.failed_keys, applied.settings);
        console::print_result(self.json, &report, || result_text(&report, preview.has_work(), remainders))?;
        self.print_next_steps((place, whole), &report);
        if remainders.is_empty() {
            return Ok(Decision::Done(outcome.status()));
        }
        let reasons: Vec<_> = remainders.iter().map(|remainder| Self::explain(number, *remainder)).collect();
        Err(Failure::Incomplete(reasons.join("; also, ")))
    }

    /// Describes a remainder of the change `number`, with the next step.
    fn explain(number: u64, remainder: Remainder) -> String {
        match remainder {
            Remainder::Conflicts { count, needs_overwrite: false } => format!("skipped {}", plural(count, "conflict")),
            Remainder::Conflicts { count, needs_overwrite: true } => format!(
                "skipped {}; to override what was done later, stop its writers and repeat with --change {number} --overwrite",
                plural(count, "conflict")
            ),
            Remainder::Settings => {
                "some S3 settings are missing; repeat the command when it may restore them".to_owned()
            }
            Remainder::DroppedStart => format!(
                "the history has dropped the changes just before change {number}, so its start may be lost; check \
                 the files, and restore missing ones from a snapshot or a backup"
            ),
        }
    }

    /// Returns the command that undoes the change `number`, whatever happens later.
    fn command(&self, place: &Place<'_>, number: u64) -> String {
        let flags = [(true, "--yes "), (self.overwrite, "--overwrite "), (self.no_undo, "--no-undo ")];
        let flags: String = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
        self.command_with(place, number, &flags)
    }

    /// Returns the command that selects the change `number`. Without `flags`, it shows the preview and asks.
    fn command_with(&self, place: &Place<'_>, number: u64, flags: &str) -> String {
        let pause = self.pause.map_or_default(|pause| format!("--pause {}ms ", pause.as_millis()));
        format!("cairn undo --change {number} {flags}{pause}{}", place.operand())
    }

    fn explain_no_change(&self, place: &Place<'_>) -> Failure {
        let subject = if place.name.is_empty() {
            "any key".to_owned()
        } else {
            format!("the key {} or below it", quote(place.name))
        };
        let next_step = match self.change {
            Some(number) => {
                return Failure::NotFound(format!(
                    "the history has no change {number} at {subject}; omit --change to list the changes"
                ));
            }
            None if place.name.is_empty() => "cairn status shows how far back the history reaches",
            None if place.given.mount().is_none() && place.name.starts_with(['/', '.']) => "that is no path in a mount",
            None if place.name.contains('*') => "name a directory instead of a pattern",
            None => &format!(
                "cairn undo {} searches all keys, and cairn status shows how far back the history reaches",
                place.given.absolute_operand("")
            ),
        };
        Failure::NotFound(format!("the history has no change to undo at {subject}; {next_step}"))
    }
}

fn sudo_user() -> Option<String> {
    std::env::var("SUDO_USER").ok().filter(|user| !user.is_empty())
}

/// Returns whether an interactive shell has started this process, directly or through `sudo`.
fn is_typed(caller: &Origin) -> bool {
    let limit = 2 + usize::from(sudo_user().is_some());
    caller
        .ancestry
        .as_ref()
        .is_some_and(|ancestry| ancestry.line != 0 && ancestry.shells == 1 && ancestry.processes.len() <= limit)
}

/// Returns the last line of an undo that was applied.
fn result_text(report: &Report<'_>, had_work: bool, remainders: &[Remainder]) -> String {
    let (number, settings) = (report.change, report.settings.suffix());
    let has_no_effect = report.changes.iter().any(|listed| listed.change == number && listed.counts.is_empty());
    match report.conflicts.len() as u64 + report.failed_keys {
        0 if remainders.contains(&Remainder::DroppedStart) => {
            format!("the part of change {number} that the history still has is reversed{settings}")
        }
        0 if !had_work && has_no_effect => format!(
            "change {number} left nothing to undo; to restore a file that it created and deleted: cairn undelete KEY"
        ),
        0 if !had_work => format!("change {number} is already undone; choose another one with --change"),
        0 => format!("change {number} is undone{settings}"),
        _ if number == 0 => "no file was changed".to_owned(),
        remaining if report.failed_keys >= report.actions.len() as u64 => {
            format!("no file was changed; {} of change {number} did not return", plural(remaining, "key"))
        }
        remaining => format!("change {number} is undone except for {}{settings}", plural(remaining, "key")),
    }
}
