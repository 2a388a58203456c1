//! Lists and removes the unfinished uploads of the console and of S3 clients.

use cairn_proto::records::{Key, StampedEntry, UploadKey, prefix_pattern};
use cairn_s3::for_console::PARTS_LIMIT;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};

use super::uploads;
use crate::call::{Call, Shared};
use crate::error::Result;
use crate::input::{self, required};
use crate::reply::{self, Reply, modified_ms};

/// Maximum number of listed uploads.
const UPLOADS_LIMIT: usize = 200;
/// Maximum number of uploads whose parts are in memory at a time.
const CONCURRENT_UPLOADS: usize = 4;

pub(crate) async fn list(Call { shared, user, input, .. }: Call) -> Reply {
    let [prefix] = input.parameters(["prefix"])?;
    let prefix = prefix.unwrap_or_default();
    if !prefix.is_empty() {
        input::key(&prefix)?;
    }
    // As for `ListMultipartUploads`, the user needs the right to list the files.
    user.client.view().list(&prefix_pattern(&prefix), None, 1).await?;
    let (records, truncated) = shared.lookups.uploads(&prefix, UPLOADS_LIMIT).await?;
    let lines = stream::iter(records).map(|(key, record)| describe(&shared, &prefix, key, record));
    let lines: Vec<Option<Value>> = lines.buffered(CONCURRENT_UPLOADS).try_collect().await?;
    Ok(reply::json(&json!({"uploads": lines.into_iter().flatten().collect::<Value>(), "truncated": truncated})))
}

async fn describe(shared: &Shared, prefix: &str, key: Key, record: StampedEntry) -> Result<Option<Value>> {
    let Some(UploadKey::Record { object, id }) = UploadKey::parse(key.as_str()) else { return Ok(None) };
    // A prefix can also match the separator and the id.
    if !object.starts_with(prefix) {
        return Ok(None);
    }
    let parts = shared.lookups.parts(id, PARTS_LIMIT.into()).await?;
    let entries = || parts.iter().map(|(_, part)| part.entry);
    Ok(Some(json!({
        "key": object,
        "id": id,
        "size": entries().map(|part| part.size_bytes).sum::<u64>(),
        "active_ms": entries().chain([record.entry]).map(|entry| modified_ms(&entry.attributes)).max(),
    })))
}

/// Deletes an upload. Also succeeds if it has ended.
pub(crate) async fn remove(Call { user, input, .. }: Call) -> Reply {
    let [key, id] = input.parameters(["key", "id"])?;
    uploads::abort(&user, &uploads::record_of(&input::key(&required("key", key)?)?, &required("id", id)?)?).await
}
