//! The text that `cairn undo` prints before it asks.

use std::time::SystemTime;

use cairn_report::{Failure, Reporter, duration, plural};
use cairn_undo::{ListedAction, ListedChange, ListedConflict, OriginFields, Report, ReturningSetting};

use crate::commands::history::preview::Preview;
use crate::names::Name;
use crate::output::{console, plain_table};

/// Describes what `change` did, as in `deleted 3 files in src/`.
pub(super) fn effect(change: &ListedChange<'_>, given: &Name) -> String {
    let counts = change.counts.iter().map(|(kind, count)| {
        format!(
            "{} {}",
            kind.replace("attributes", "set attributes of")
                .replace("overwritten", "changed")
                .replace("open", "still writes"),
            plural(*count, "file")
        )
    });
    let path = if change.path.is_empty() { "".into() } else { given.name(change.path) };
    match change.counts.iter().collect::<Vec<_>>()[..] {
        [] => "left no change".to_owned(),
        [(_, 1)] => format!("{}{path}", counts.collect::<String>().trim_end_matches("1 file")),
        _ if path.is_empty() => counts.collect::<Vec<_>>().join(", "),
        _ => format!("{} in {path}", counts.collect::<Vec<_>>().join(", ")),
    }
}

/// Names the programs of `change`, as in `sed, rm`.
pub(super) fn programs(change: &ListedChange<'_>) -> String {
    change.programs.iter().map(|program| name_or_dash(program)).collect::<Vec<_>>().join(", ")
}

fn name_or_dash(name: &str) -> String {
    if name.is_empty() { "-".to_owned() } else { console::name_in_message(name).into_owned() }
}

/// Formats the time since `at_ms`, in whole seconds during the first minute, and then in whole minutes.
fn age(at_ms: u64) -> String {
    let seconds = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |now| now.as_secs()).saturating_sub(at_ms / 1000);
    format!("{} ago", duration(if seconds < 60 { seconds } else { seconds - seconds % 60 }))
}

/// Prints the recent changes, and the steps that undo the chosen one.
pub(super) fn print_preview(report: &Report<'_>, settings: &[ReturningSetting], given: &Name) -> Result<(), Failure> {
    let mut table = plain_table(&["CHANGE", "WHEN", "WHO", "PROGRAMS", "EFFECT"]);
    for (position, change) in report.changes.iter().enumerate() {
        let mark = if position == report.position { " *" } else { "" };
        let OriginFields { host, user, .. } = &change.origin;
        let who = format!("{}@{}", name_or_dash(user), name_or_dash(host));
        let number = if change.change == 0 { format!("-{mark}") } else { format!("{}{mark}", change.change) };
        let effect = effect(change, given) + if change.undone { " (undone)" } else { "" };
        table.add_row([&number, &age(change.started_at_ms), &who, &programs(change), &effect]);
    }
    console::line(table.trim_fmt())?;
    console::line("")?;
    let mut preview = Preview::default();
    for ListedAction { action, key, from, .. } in &report.actions {
        let source = from.map_or_default(|from| format!("{} -> ", given.printed(from)));
        preview.add(action, format!("{source}{}", given.printed(key)));
    }
    for setting in settings {
        preview.add_setting(setting, given);
    }
    for ListedConflict { key, reason } in &report.conflicts {
        preview.add("skip", format!("{} (conflict: it {reason})", given.printed(key)));
    }
    for key in &report.kept {
        preview.add("keep", format!("{} (written at the same time)", given.printed(key)));
    }
    preview.print()
}
