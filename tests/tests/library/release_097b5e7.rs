//! A user of the library at release 0.5.0. This file is frozen: if it stops compiling, fix the library.
//!
//! That release added no public call, so `release_fe0907d` lists all futures that are `Send`.

use std::path::Path;
use std::time::Duration;

use cairn_fs::client::proto::{Refusal, RefusalCause};
use cairn_fs::client::{Client, ClientError, Key, Precondition};
use cairn_fs::filesystem::{ClientStore, Drained};
use cairn_fs::fuse::{Mount, MountError, MountFeatures, MountOptions};

async fn mount(store: ClientStore, options: MountOptions, path: &Path) -> Result<Drained, MountError> {
    let mut features = MountFeatures::default();
    features.commit_interval = Some(Duration::from_secs(5));
    features.commits_all = true;
    features.write_timeout = Some(Duration::from_secs(30));
    Ok(Mount::with_features(store, options, features, path).await?.detach().await?.drain().await)
}

async fn delete_bucket_if_unused(client: &Client, marker: &Key) -> Result<bool, ClientError> {
    match client.delete(marker, Precondition::None).await {
        Err(ClientError::Refused { why, .. }) if RefusalCause::BucketHasVersions.labels(&why) => Ok(false),
        result => result.map(|()| true),
    }
}

fn advice(refusal: &Refusal) -> Option<&'static str> {
    Some(match refusal.specific_cause()? {
        RefusalCause::Renaming => "try again",
        RefusalCause::VersionLocked => "wait until the lock has ended",
        RefusalCause::NoObjectLock => "turn on object lock",
        RefusalCause::LockNeedsVersioning => "enable versioning",
        RefusalCause::DeleteMarker => "choose another version",
        RefusalCause::BucketHasVersions => "delete the versions",
        RefusalCause::MayNotManageVersions => "use another access key",
        _ => return None,
    })
}
