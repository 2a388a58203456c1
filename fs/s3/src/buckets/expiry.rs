//! Applies the lifecycle rules of each bucket in one pass per day, and after each change of the rules.
//!
//! The masters store the progress, and accept each step from only one gateway. The others leave the pass to that one.

mod scan;

use std::time::Duration;

use cairn_client::{ClientError, Key};
use cairn_proto::wire::{BucketSettingKind, LifecyclePass};
use s3s::dto::BucketLifecycleConfiguration;
use tokio::time::sleep;

use crate::model::lifecycle::{DAY_SECONDS, Rules};
use crate::model::xml;
use crate::store::Store;
use scan::Scan;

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
    let kinds = [BucketSettingKind::Lifecycle, BucketSettingKind::Versioning];
    let settings = store.client.bucket_settings(&marker, &kinds).await?.settings;
    let [setting, versioning] = kinds.map(|kind| settings.iter().find(|setting| setting.kind() == kind));
    let (Some(setting), is_versioned) = (setting, versioning.is_some()) else { return Ok(()) };
    let configuration = xml::decode::<BucketLifecycleConfiguration>(setting.document.as_bytes());
    match configuration.and_then(|configuration| Rules::new(&configuration.rules, marker.as_str())) {
        Ok(mut rules) => {
            let is_paused = pass.versions_paused || !setting.expires_versions;
            if is_versioned && is_paused && rules.expire_versions() {
                tracing::warn!(bucket = pass.marker, "no version expires until the lifecycle rules are set again");
            }
            if is_paused || !is_versioned {
                rules.spare_versions();
            }
            for prefix in rules.prefixes(today) {
                let has_versions = is_versioned && prefix.starts_with(marker.as_str());
                Scan { store, rules: &rules, prefix, today }.run(pass, has_versions).await?;
            }
        }
        Err(error) => tracing::warn!(
            why = error.message(),
            bucket = pass.marker,
            "the lifecycle rules are invalid; set them again"
        ),
    }
    (pass.after, pass.after_version, pass.finished_day) = (String::new(), 0, today);
    store.client.advance_lifecycle_pass(pass, &[], &[]).await.map(drop)
}
