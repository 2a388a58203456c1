//! The output of `cairn versions` for the versions in a bucket with versioning.

use cairn_client::ListedVersion;
use cairn_proto::wire::ObjectVersion;
use cairn_report::{Failure, precise_time};
use cairn_undo::object_versions::Versions;
use comfy_table::Cell;
use futures_util::TryStreamExt;
use serde::Serialize;

use crate::keys::object_versions::lock_text;
use crate::names::Name;
use crate::output::{console, mtime, number, plain_table};

/// Maximum number of rows in one table. A longer listing has several tables.
const TABLE_ROWS: usize = 10_000;

/// The id and the lock of a version in JSON output.
#[derive(Debug, Serialize)]
pub(super) struct VersionFields {
    version_id: String,
    latest: bool,
    retention: Option<RetentionLine>,
    legal_hold: bool,
    /// Whether the retention or the hold protects the version now.
    locked: bool,
}

#[derive(Debug, Serialize)]
struct RetentionLine {
    mode: &'static str,
    until: String,
}

/// One line of `versions --ids --json` output. A delete marker has no size, modification time or uuid.
#[derive(Debug, Serialize)]
struct ObjectLine<'a> {
    key: &'a str,
    #[serde(flatten)]
    version: VersionFields,
    delete_marker: bool,
    created_at: String,
    size: Option<u64>,
    mtime: Option<String>,
    uuid: Option<String>,
}

impl From<&ObjectVersion> for VersionFields {
    fn from(version: &ObjectVersion) -> Self {
        let retention = version.retention();
        Self {
            version_id: version.id().to_string(),
            latest: version.is_latest,
            retention: retention.map(|it| RetentionLine { mode: it.mode().name(), until: precise_time(it.until_ms) }),
            legal_hold: version.has_legal_hold(),
            locked: version.is_locked,
        }
    }
}

impl<'a> From<&'a ListedVersion> for ObjectLine<'a> {
    fn from(listed: &'a ListedVersion) -> Self {
        let entry = listed.entry.as_ref().map(|stamped| &stamped.entry);
        Self {
            key: listed.key.as_str(),
            version: VersionFields::from(&listed.version),
            delete_marker: listed.version.is_delete_marker,
            created_at: precise_time(listed.version.created_at_ms),
            size: entry.map(|entry| entry.size_bytes),
            mtime: entry.map(|entry| mtime(&entry.attributes)),
            uuid: entry.map(|entry| entry.blob.to_string()),
        }
    }
}

/// Prints the versions as JSON, or as tables of which the first follows `separator`. Returns false if there are none.
pub(super) async fn print_versions(
    versions: Versions<'_>,
    name: &Name,
    as_json: bool,
    separator: &str,
) -> Result<bool, Failure> {
    let (mut pages, mut has_any) = (versions.try_chunks(TABLE_ROWS), false);
    while let Some(page) = pages.try_next().await.map_err(|failed| failed.1)? {
        if as_json {
            page.iter().try_for_each(|listed| console::json(&ObjectLine::from(listed)))?;
        } else {
            console::line(format_args!("{}{}", if has_any { "\n" } else { separator }, table(&page, name)))?;
        }
        has_any = true;
    }
    Ok(has_any)
}

fn table(versions: &[ListedVersion], name: &Name) -> String {
    let mut table = plain_table(&["KEY", "VERSION ID", "SIZE", "CREATED", "STATE", "LOCK"]);
    for ListedVersion { key, version, entry } in versions {
        let state = match entry {
            None => "delete marker",
            Some(_) if version.is_latest => "current",
            Some(_) => "noncurrent",
        };
        table.add_row([
            Cell::new(name.printed(key.as_str())),
            Cell::new(version.id()),
            entry.as_ref().map_or_else(|| number("-"), |file| number(file.entry.size_bytes)),
            Cell::new(precise_time(version.created_at_ms)),
            Cell::new(state),
            Cell::new(lock_text(version)),
        ]);
    }
    table.trim_fmt()
}
