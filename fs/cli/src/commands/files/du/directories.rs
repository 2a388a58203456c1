//! `cairn du --depth` and `--since`, which add up each directory of one or two states.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cairn_client::search::{Position, Usage, Walk};
use cairn_client::{KeyView, Scope};
use cairn_proto::records::{DELIMITER, prefix_pattern};
use cairn_report::{Failure, quote, size};
use serde::Serialize;

use crate::arguments::history_point::AtArguments;
use crate::names::Name;
use crate::output::{Progress, number, plain_table};

/// Maximum number of directories in the result, which is sorted in memory.
const MAX_DIRECTORIES: usize = 200_000;

/// One line of the output. The growth is absent without `--since`.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    prefix: String,
    keys: u64,
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    growth_keys: Option<i128>,
    #[serde(skip_serializing_if = "Option::is_none")]
    growth_bytes: Option<i128>,
}

/// Returns the directory `prefix`, and those up to `depth` levels below it. The largest come first, or with an
/// `earlier` state those that have grown most.
pub(super) async fn rows(
    at: &AtArguments,
    view: &KeyView,
    earlier: Option<&KeyView>,
    prefix: &str,
    depth: usize,
) -> Result<Vec<Row>, Failure> {
    let mut sums = BTreeMap::from([(prefix.to_owned(), [Usage::default(); 2])]);
    for (state, view) in std::iter::once(view).chain(earlier).enumerate() {
        let (mut walk, mut counted) = (Walk::new(view, prefix, Position::default()), 0);
        let mut progress = Progress::counter("keys counted");
        while let Some(page) = walk.next_page().await? {
            for found in &page {
                for directory in directories_of(found.key.as_str(), prefix).take(depth.saturating_add(1)) {
                    match sums.get_mut(directory) {
                        Some(sum) => sum[state].add(found),
                        None => sums.entry(directory.to_owned()).or_default()[state].add(found),
                    }
                }
            }
            if sums.len() > MAX_DIRECTORIES {
                let why =
                    format!("the result has over {MAX_DIRECTORIES} directories; lower --depth, or name a directory");
                return Err(Failure::usage(why));
            }
            counted += page.len() as u64;
            progress.set(counted);
        }
        drop(progress);
        at.check_exact(view, Scope::Pattern(&prefix_pattern(prefix))).await?;
    }
    if !prefix.is_empty() && sums[prefix] == [Usage::default(); 2] {
        return Err(Failure::NotFound(format!("no directory {} exists; see cairn ls -d", quote(prefix))));
    }
    let growth = |now: u64, before: u64| earlier.map(|_| i128::from(now) - i128::from(before));
    let row = |(prefix, [now, before]): (String, [Usage; 2])| Row {
        prefix,
        keys: now.keys,
        bytes: now.bytes,
        growth_keys: growth(now.keys, before.keys),
        growth_bytes: growth(now.bytes, before.bytes),
    };
    let mut rows: Vec<Row> = sums.into_iter().map(row).collect();
    rows[1..].sort_by_key(|row| Reverse((row.growth_bytes, row.bytes)));
    Ok(rows)
}

/// Returns `prefix` and the directories below it that contain `key`, outermost first. A marker is in its own directory.
fn directories_of<'a>(key: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let below = key[prefix.len()..].match_indices(DELIMITER).map(move |(slash, _)| &key[..=prefix.len() + slash]);
    std::iter::once(prefix).chain(below)
}

pub(super) fn text(rows: &[Row], given: &Name) -> String {
    let has_growth = rows[0].growth_bytes.is_some();
    let mut table = plain_table(&["GROWTH", "NEW KEYS", "SIZE", "KEYS", "DIRECTORY"][if has_growth { 0 } else { 2 }..]);
    for row in rows {
        let growth = row.growth_bytes.zip(row.growth_keys).map(|(bytes, keys)| {
            let amount = size(u64::try_from(bytes.unsigned_abs()).unwrap_or(u64::MAX));
            [number(format!("{}{amount}", if bytes < 0 { '-' } else { '+' })), number(format!("{keys:+}"))]
        });
        let name = if row.prefix.is_empty() { "(all keys)".to_owned() } else { given.printed(&row.prefix) };
        table.add_row(growth.into_iter().flatten().chain([number(size(row.bytes)), number(row.keys), name.into()]));
    }
    table.trim_fmt()
}
