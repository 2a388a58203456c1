//! Deletes abandoned uploads. Every gateway does this, and any number may do it at the same time.

use std::time::Duration;

use cairn_client::{ClientError, Key};
use cairn_proto::records::{DELIMITER, EXPIRED_KEYS_LIMIT};
use cairn_proto::wire::GetKeyAgesRequest;

use super::upload::{delete_parts, stored_parts};
use crate::model::names::{PARTS, UPLOADS, UploadId, uploads_of};
use crate::store::{Query, Store};

/// Limits of the interval between sweeps, which is a quarter of the expiry.
const SHORTEST_INTERVAL: Duration = Duration::from_secs(1);
const LONGEST_INTERVAL: Duration = Duration::from_hours(1);
/// Number of uploads that are listed at a time.
const PAGE_LIMIT: usize = 1000;

/// Sweeps at intervals, until it is dropped.
pub(crate) async fn run(store: &Store) {
    let expiry = store.options.upload_expiry;
    loop {
        if let Err(error) = sweep(store, expiry).await {
            tracing::warn!(%error, "cannot delete expired uploads; retrying at the next sweep");
        }
        tokio::time::sleep((expiry / 4).clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL)).await;
    }
}

async fn sweep(store: &Store, expiry: Duration) -> Result<(), ClientError> {
    delete_uploads(store, UPLOADS, expiry).await?;
    // A gateway that died while it ended an upload has left parts without a record.
    let (delimiter, mut next) = (DELIMITER.to_string(), Some(String::new()));
    while let Some(after) = next {
        let query = Query { root: PARTS, delimiter: &delimiter, after: &after, limit: PAGE_LIMIT, ..Query::default() };
        let page = store.list(query).await?;
        for id in page.groups.iter().filter_map(|group| UploadId::parse(group.trim_end_matches(DELIMITER))) {
            if has_only_old_parts(store, id, expiry).await? {
                delete_parts(store, id).await?;
            }
        }
        next = page.next;
    }
    Ok(())
}

/// Deletes the uploads of a bucket that was deleted, so that they do not appear in a new one with its name.
pub(crate) async fn abort_uploads_of(store: &Store, bucket: &str) {
    if let Err(error) = delete_uploads(store, &uploads_of(bucket), Duration::ZERO).await {
        tracing::warn!(%error, bucket, "cannot delete the uploads of a deleted bucket; they will expire");
    }
}

/// Deletes the uploads under `root` that have not changed for `expiry`.
async fn delete_uploads(store: &Store, root: &str, expiry: Duration) -> Result<(), ClientError> {
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = store.list(Query { root, after: &after, limit: PAGE_LIMIT, ..Query::default() }).await?;
        for (name, _) in &page.files {
            let Some((_, id)) = UploadId::split_from(name) else { continue };
            let key = Key::try_from([root, name].concat()).expect("the key was listed");
            if have_age(store, &[key.to_string()], expiry).await? && has_only_old_parts(store, id, expiry).await? {
                store.delete_all([key]).await.into_iter().collect::<Result<(), _>>()?;
                delete_parts(store, id).await?;
                tracing::info!(upload = %id, "deleted an abandoned upload");
            }
        }
        next = page.next;
    }
    Ok(())
}

async fn has_only_old_parts(store: &Store, id: UploadId, expiry: Duration) -> Result<bool, ClientError> {
    let parts: Vec<_> = stored_parts(store, id).await?.iter().map(|(number, _)| id.part(*number).to_string()).collect();
    have_age(store, &parts, expiry).await
}

/// Returns whether all `keys` are known to be at least `age` old. The masters decide, so no gateway's clock matters.
async fn have_age(store: &Store, keys: &[String], age: Duration) -> Result<bool, ClientError> {
    if age.is_zero() {
        return Ok(true);
    }
    for keys in keys.chunks(EXPIRED_KEYS_LIMIT) {
        let found = store.client.key_ages(GetKeyAgesRequest { keys: keys.to_vec(), ..Default::default() }).await?;
        if found.ages_ms.into_iter().any(|ms| Duration::from_millis(ms) < age) {
            return Ok(false);
        }
    }
    Ok(true)
}
