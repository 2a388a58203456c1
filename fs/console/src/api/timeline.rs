//! The snapshots, and the versions and locks of a file.

use cairn_client::{KeyVersion, KeyView, ListedVersion, Scope, VersionListing};
use cairn_proto::security::Right;
use cairn_proto::wire::{ListObjectVersionsRequest, Origin, VersionEnd};
use cairn_undo::{Exactness, VERSION_PREFIX, end_name};
use serde_json::{Value, json};

use crate::call::Call;
use crate::error::Result;
use crate::input::{self, required};
use crate::messages::Messages;
use crate::points::OBJECT_PREFIX;
use crate::reply::{self, Reply};

/// Maximum number of listed versions of each kind.
const VERSIONS_LIMIT: u16 = 1000;

/// Returns whether the history no longer has the exact state of a key in `scope`.
pub(super) async fn has_gaps(view: &KeyView, scope: Scope<'_>) -> Result<bool> {
    Ok(!Exactness::Waived.check(view, scope, &Messages::default()).await?)
}

pub(crate) async fn snapshots(Call { user, input, .. }: Call) -> Reply {
    input.parameters([])?;
    let named = user.client.snapshots().await?.into_iter().rev().filter(|it| !it.name.is_empty() && !it.prefix_hidden);
    let lines = named.map(|it| {
        json!({"name": it.name, "created_at_ms": it.created_at_ms, "prefix": it.prefix, "locked_until_ms": it.locked_until_ms})
    });
    Ok(reply::json(&json!({"snapshots": lines.collect::<Value>()})))
}

pub(crate) async fn versions(Call { user, input, .. }: Call) -> Reply {
    let [key] = input.parameters(["key"])?;
    let key = input::file_key(&required("key", key)?)?;
    let mut history = user.client.all_versions(&key).await?;
    // These contents were never current, so no point selects them.
    history.retain(|version| !matches!(version.end, VersionEnd::Refused | VersionEnd::Unfinished));
    let (prefix, limit) = (key.to_string(), VERSIONS_LIMIT.into());
    let request =
        ListObjectVersionsRequest { prefix, is_exact: true, only_recorded: true, limit, ..Default::default() };
    let may_list = user.account.expects(Right::List, key.as_str());
    let objects = if may_list { user.client.list_object_versions(request).await? } else { VersionListing::default() };
    let locks = user.client.lock_holders(&key).await?.into_iter().map(|holder| {
        json!({"host": holder.host, "purpose": holder.purpose, "exclusive": holder.locks.iter().any(|it| it.exclusive)})
    });
    let listed = &history[..history.len().min(VERSIONS_LIMIT.into())];
    let objects_json = objects.versions.iter().map(|object| object_line(object, listed));
    Ok(reply::json(&json!({
        "history": listed.iter().map(history_line).collect::<Value>(),
        "objects": objects_json.collect::<Value>(),
        "locks": locks.collect::<Value>(),
        "truncated": history.len() > VERSIONS_LIMIT.into() || objects.continue_after.is_some(),
    })))
}

fn history_line(version: &KeyVersion) -> Value {
    let (entry, author) = (
        &version.entry.entry,
        |origin: &Origin| json!({"host": origin.host, "user": origin.user, "program": origin.program}),
    );
    json!({
        "at": format!("{VERSION_PREFIX}{}", version.since_index),
        "blob": entry.blob.to_string(),
        "size": entry.size_bytes,
        "changed_ms": version.entry.changed.0 / 1_000_000,
        "current": version.until_index.is_none(),
        "ended_at_ms": version.ended_at_ms,
        "end": end_name(version.end),
        "renamed_to": version.renamed_to.as_ref().map(ToString::to_string),
        "snapshots": version.snapshots,
        "written_by": version.begun_by.as_ref().map(author),
        "ended_by": version.ended_by.as_ref().map(author),
    })
}

/// Describes a version of an object, with the position of the newest line of the `history` that has its contents.
fn object_line(ListedVersion { version, entry, .. }: &ListedVersion, history: &[KeyVersion]) -> Value {
    let is_same = |former: &KeyVersion| {
        let other = &former.entry.entry;
        entry.is_some_and(|file| file.entry.blob == other.blob || file.entry.is_recoding_of(other))
            && (version.is_latest || former.until_index.is_some())
    };
    json!({
        "in_history": history.iter().position(is_same),
        "at": entry.map(|_| format!("{OBJECT_PREFIX}{}", version.id())),
        "id": version.id().to_string(),
        "blob": entry.map(|file| file.entry.blob.to_string()),
        "size": entry.map(|file| file.entry.size_bytes),
        "created_at_ms": version.created_at_ms,
        "latest": version.is_latest,
        "delete_marker": version.is_delete_marker,
        "locked": version.is_locked,
        "retention": version.retention().map(|it| json!({"mode": it.mode().name(), "until_ms": it.until_ms})),
        "legal_hold": version.has_legal_hold(),
    })
}
