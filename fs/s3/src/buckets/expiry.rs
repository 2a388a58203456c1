//! Applies the lifecycle rules of each bucket in one pass per day, and after each change of the rules.
//!
//! The masters store the progress, and accept each step from only one gateway. The others leave the pass to that one.

use std::time::Duration;

use cairn_client::{ClientError, Key};
use cairn_proto::records::{EXPIRED_KEYS_LIMIT, StampedEntry};
use cairn_proto::wire::{BucketSettingKind, GetKeyAgesRequest, LifecyclePass, ListedKey};
use chrono::Utc;
use s3s::dto::BucketLifecycleConfiguration;
use tokio::time::{Instant, sleep};

use crate::model::lifecycle::{Action, Age, DAY_SECONDS, Rules};
use crate::model::properties::tags_of;
use crate::model::tags::Tags;
use crate::model::xml;
use crate::store::{Query, Store};

/// Interval at which a gateway asks for passes that are due.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Runs passes as they become due, until it is dropped.
pub(crate) async fn run(store: &Store) {
    loop {
        sleep(POLL_INTERVAL).await;
        match run_due_passes(store).await {
            Ok(()) => {}
            Err(error) if error.is_retryable() => tracing::debug!(%error, "cannot list the lifecycle rules; retrying"),
            Err(error) => tracing::warn!(%error, "cannot list the lifecycle rules; retrying"),
        }
    }
}

async fn run_due_passes(store: &Store) -> Result<(), ClientError> {
    let mut after = String::new();
    loop {
        let page = store.client.lifecycle_passes(after).await?;
        for mut pass in page.passes {
            // The confirmed date of the cluster, so that no clock that is ahead deletes anything early.
            match run_pass(store, &mut pass, page.now_ms / 1000 / DAY_SECONDS).await {
                // Another gateway was faster, the rules have changed, or the bucket is gone.
                Ok(()) | Err(ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. }) => {}
                Err(error) => tracing::warn!(%error, bucket = pass.marker, "cannot apply lifecycle rules; retrying"),
            }
        }
        after = page.continue_after;
        if after.is_empty() {
            return Ok(());
        }
    }
}

async fn run_pass(store: &Store, pass: &mut LifecyclePass, today: u64) -> Result<(), ClientError> {
    let marker = Key::try_from(pass.marker.as_str())?;
    let found = store.client.bucket_settings(&marker, &[BucketSettingKind::Lifecycle]).await?;
    let Some(setting) = found.and_then(|mut found| found.settings.pop()) else { return Ok(()) };
    let configuration = xml::decode::<BucketLifecycleConfiguration>(setting.document.as_bytes());
    match configuration.and_then(|configuration| Rules::new(&configuration.rules, marker.as_str())) {
        Ok(rules) => {
            for prefix in rules.prefixes(today) {
                while step(store, pass, &rules, prefix, today).await? {}
            }
        }
        Err(error) => tracing::warn!(
            why = error.message(),
            bucket = pass.marker,
            "the lifecycle rules are invalid; set them again"
        ),
    }
    (pass.after, pass.finished_day) = (String::new(), today);
    store.client.advance_lifecycle_pass(pass, &[], &[]).await.map(drop)
}

/// Examines the next keys under `prefix`, and deletes the expired ones. Returns whether more follow.
async fn step(
    store: &Store,
    pass: &mut LifecyclePass,
    rules: &Rules,
    prefix: &str,
    today: u64,
) -> Result<bool, ClientError> {
    let (started, mut expired) = (Instant::now(), Vec::new());
    let page = store.list(Query { prefix, after: &pass.after, limit: EXPIRED_KEYS_LIMIT, ..Query::default() }).await?;
    let keys = page.files.iter().map(|(key, _)| key.clone()).collect();
    let client_ms = Utc::now().timestamp_millis().try_into().unwrap_or(0);
    // An older master knows no ages, so only the rules with a date apply.
    let found = store.client.key_ages(GetKeyAgesRequest { keys, marker: pass.marker.clone(), client_ms }).await?;
    let found = found.unwrap_or_default();
    for (position, (key, file)) in page.files.iter().enumerate().filter(|(_, (key, _))| *key != pass.marker) {
        let age = Age { now_ms: found.now_ms, age_ms: found.ages_ms.get(position).copied().unwrap_or(0) };
        if any_matches(store, &rules.due(key, file, age, today), key, file).await? {
            expired.push(ListedKey { key: key.clone(), entry: Some((*file).into()) });
        }
    }
    let Some(last) = page.next.as_ref().or(expired.last().map(|last| &last.key)) else { return Ok(false) };
    (pass.after, pass.finished_day) = (last.clone(), 0);
    pass.version = store.client.advance_lifecycle_pass(pass, &expired, &[]).await?;
    // Leave the masters at least half of their time.
    sleep(started.elapsed()).await;
    Ok(page.next.is_some())
}

/// Returns whether `file` has the tags of one of the `actions`. Reads its tags only if they decide that.
async fn any_matches(store: &Store, actions: &[&Action], key: &str, file: &StampedEntry) -> Result<bool, ClientError> {
    let matches = |tags: &Tags| actions.iter().any(|action| action.matches(tags));
    let without_tags = matches(&Tags::default());
    if without_tags || actions.is_empty() || !file.has_user_attributes {
        return Ok(without_tags);
    }
    let found = store.client.user_attributes(&Key::try_from(key)?).await?;
    Ok(found.is_some_and(|(current, attributes)| current == *file && matches(&tags_of(&attributes))))
}
