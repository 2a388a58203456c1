//! `cairn revert -r`: shows the preview, or applies it and prints how to undo and resume.

use cairn_report::{ExitStatus, Failure, Reporter, plural};
use cairn_undo::{Counts, PlannedChange, SettingCounts, TreeRevert};
use serde::Serialize;

use crate::commands::history::preview::Preview;
use crate::names::Name;
use crate::output::console;

/// The output of `revert -r --json`.
#[derive(Debug, Default, Serialize)]
struct TreeReport {
    /// True if the counts are those of a preview.
    preview: bool,
    /// False if the history no longer has the exact state of some keys.
    exact: bool,
    #[serde(flatten)]
    counts: Counts,
    /// The files that move back across the border of the tree. Those that enter it also count as created.
    moved_keys: u64,
    failed_keys: u64,
    #[serde(flatten)]
    settings: SettingCounts,
    /// The value for `--at` that repeats the command.
    at: String,
    /// The value for `--at` that undoes the command; null if nothing was changed or nothing keeps the previous state.
    undo: Option<String>,
}

impl TreeReport {
    fn text(&self) -> String {
        let Counts { created, changed, deleted } = self.counts;
        let moved = if self.moved_keys == 0 { String::new() } else { format!(", {} moved back", self.moved_keys) };
        let failed = if self.failed_keys == 0 { String::new() } else { format!(", {} failed", self.failed_keys) };
        let undo = self.undo.as_ref().map_or_default(|undo| format!("; the previous state is {undo}"));
        format!("{} restored, {changed} changed, {deleted} deleted{moved}{failed}{undo}", plural(created, "key"))
    }
}

/// Reverts the tree. Unless `is_confirmed`, prints the changes and fails instead.
pub(super) async fn run(
    revert: &TreeRevert<'_>,
    name: &Name,
    is_confirmed: bool,
    waives_undo: bool,
    as_json: bool,
) -> Result<ExitStatus, Failure> {
    let result = Box::pin(preview_or_apply(revert, name, is_confirmed, waives_undo, as_json)).await;
    if matches!(result, Ok(_) | Err(Failure::Unconfirmed(_))) {
        revert.release().await?;
    }
    result
}

async fn preview_or_apply(
    revert: &TreeRevert<'_>,
    name: &Name,
    is_confirmed: bool,
    waives_undo: bool,
    as_json: bool,
) -> Result<ExitStatus, Failure> {
    let mut preview = Preview::default();
    let survey = revert.survey(|change| add_to_preview(&mut preview, name, change)).await?;
    if !is_confirmed && !as_json {
        preview.print()?;
    }
    survey.check_quotas()?;
    let at = revert.target_point();
    let mut report = TreeReport {
        preview: !is_confirmed,
        exact: revert.is_exact,
        counts: survey.counts,
        at,
        ..TreeReport::default()
    };
    (report.moved_keys, report.settings.restored) = (survey.moved_keys, survey.settings);
    if survey.is_empty() {
        return console::print_result(as_json, &report, || "nothing differs from that point");
    }
    let undo = if waives_undo { Err("--no-undo is set".to_owned()) } else { revert.undo_point(&survey).await? };
    let undo = undo.map_err(|why| format!("{why}, so only a snapshot of the present can undo this"));
    if !is_confirmed {
        console::print_result(as_json, &report, || {
            format!("to apply: {}", command(revert, name, &report.at, waives_undo))
        })?;
        let Counts { created, changed, deleted } = report.counts;
        let (created, risk) = (plural(created, "key"), undo.err().map_or_default(|risk| format!("; {risk}")));
        let moved =
            if report.moved_keys == 0 { String::new() } else { format!(", and move {} back", report.moved_keys) };
        return Err(Failure::Unconfirmed(format!(
            "this would restore {created}, change {changed} and delete {deleted}{moved}{risk}"
        )));
    }
    console::message(
        undo.as_ref().map_or_else(String::clone, |undo| format!("to undo:   {}", command(revert, name, undo, false))),
    );
    // No snapshot has the half-reverted tree, so a second run could be refused unless the history keeps it.
    let resume = command(revert, name, &report.at, undo != Ok(revert.start_point()));
    console::message(format_args!("to resume: {resume}"));
    let (counts, result) = revert.apply(&survey).await?;
    (report.counts, report.failed_keys, report.settings) = (counts, result.failed_keys, result.settings);
    report.undo = undo.ok();
    let status = report.settings.exit_status(result.status);
    console::print_result(as_json, &report, || report.text() + &report.settings.suffix()).map(|_| status)
}

fn command(revert: &TreeRevert<'_>, name: &Name, point: &str, waives_undo: bool) -> String {
    let option = if waives_undo { "--no-undo " } else { "" };
    let moves = if revert.ignores_moves { "--ignore-moves " } else { "" };
    let inexact = if !revert.is_exact && point == revert.target_point() { "--inexact " } else { "" };
    format!("cairn revert -r --at {point} --yes {option}{moves}{inexact}{}", name.operand(revert.prefix))
}

fn add_to_preview(preview: &mut Preview, name: &Name, change: PlannedChange<'_>) {
    match change {
        PlannedChange::Key { verb, key } => preview.add(verb, name.printed(key.as_str())),
        PlannedChange::Setting(setting) => preview.add_setting(setting, name),
        PlannedChange::Move { from, to } => {
            preview.add("move", format!("{} -> {}", name.printed(from.as_str()), name.printed(to.as_str())));
        }
        PlannedChange::Keep(key) => {
            preview.add("keep", format!("{} (moved out of the tree)", name.printed(key.as_str())));
        }
    }
}
