//! Repeats the durations that protect data in words, so that a misread unit is noticed.

use cairn_proto::values;
use cairn_report::duration_in_words;
use toml::Table;

/// The table, if any, and the name of each such setting of a master.
const MASTER_SETTINGS: [(Option<&str>, &str); 4] = [
    (None, "history"),
    (Some("backup"), "every"),
    (Some("timing"), "collection_grace"),
    (Some("timing"), "repair_grace"),
];

/// Returns a line for each of those durations that a master's `settings` have.
pub fn of_master(settings: &Table) -> Vec<String> {
    let line = |(table, name): (Option<&str>, &str)| {
        let value = table.map_or(settings.get(name), |table| settings.get(table)?.get(name))?;
        let words = duration_in_words(values::duration(value.as_str()?).ok()?);
        Some(format!("the masters' {}{name} is {words}", table.map_or_default(|table| format!("{table}."))))
    };
    MASTER_SETTINGS.into_iter().filter_map(line).collect()
}
