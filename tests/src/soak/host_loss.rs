//! The check that `healthy` is true: every file must be readable after the loss of any one host.
//!
//! The reader is the client library, because one new client can verify the digests of all files within seconds.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use cairn_fs::client::{self, BlobId, ClientError, ClientOptions, Credentials, FoundBlob, Protection};
use cairn_proto::records::{Key, KeyEntry};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;

use super::client::Client;
use super::event::{Event, HostLoss, UnreadableFile};
use super::testbed::{Testbed, await_recovery, poll};
use crate::status::ClusterStatus;

const KEYS_PER_PAGE: u32 = 1000;
const CONCURRENT_READS: usize = 8;
/// Number of unreadable files after which the check ends, since each one costs a timeout.
const MAX_UNREADABLE_FILES: usize = 8;
/// Time for the masters to notice the loss of a host, including an election.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// The blob and the serial number of one commit.
type Version = (BlobId, u64);

#[derive(Deserialize)]
struct Status {
    health: Health,
}

#[derive(Deserialize)]
struct Health {
    level: String,
    problems: serde_json::Value,
}

/// The versions that were committed before a status that said `healthy`.
pub(super) struct HealthyFiles(BTreeSet<Version>);

/// Returns the cluster's problems as an error, unless it is `healthy`. First acknowledges the lost writes, which the
/// workers' conflicts cause on purpose.
pub(super) fn check_health(testbed: &Testbed) -> Result<(), String> {
    testbed.command(&["client", "acknowledge"]);
    let Health { level, problems } = testbed.query::<Status>(&["status"]).health;
    if level == "healthy" { Ok(()) } else { Err(format!("health is {level}: {problems}")) }
}

impl HealthyFiles {
    /// Returns at the first status that says `healthy`.
    pub(super) fn await_healthy(testbed: &Testbed) -> Self {
        await_recovery(|| {
            let files = with_new_client(testbed, list).map_err(|error| error.to_string())?;
            check_health(testbed)?;
            Ok(Self(files.into_iter().map(|(_, version)| version).collect()))
        })
    }

    /// Reads every file after a host was taken away, and records the result.
    pub(super) fn read_all(&self, testbed: &Testbed, client: &Client) {
        let start = client.clock().now();
        let result = with_new_client(testbed, async |library| {
            let files = list(library).await?;
            let reads = stream::iter(&files).map(|(key, listed)| self.read(library, key, *listed));
            let failed = reads.buffer_unordered(CONCURRENT_READS).try_filter_map(|failure| ready(Ok(failure)));
            let unreadable: Vec<UnreadableFile> = failed.take(MAX_UNREADABLE_FILES).try_collect().await?;
            Ok((files.len(), unreadable))
        });
        let (files, mut unreadable) =
            result.unwrap_or_else(|error| panic!("cannot look up the files without one host: {error}"));
        for file in unreadable.iter_mut().filter(|file| file.raced_with_loss) {
            file.reported_lost = is_reported_lost(testbed, &file.key);
        }
        client.record(&Event::HostLoss(HostLoss { span: client.clock().since(start), files, unreadable }));
    }

    /// Reads a key whose version was `listed` just after the loss. Returns `None` if it is readable or was deleted.
    async fn read(
        &self,
        library: &client::Client,
        key: &Key,
        listed: Version,
    ) -> Result<Option<UnreadableFile>, ClientError> {
        let Some(found) = library.look_up(key).await? else { return Ok(None) };
        let raced_with_loss = version(found.entry()) == listed && !self.0.contains(&listed);
        Ok(verify(library, found).await.err().map(|error| UnreadableFile {
            key: key.to_string(),
            error: error.to_string(),
            raced_with_loss,
            reported_lost: false,
        }))
    }
}

fn is_reported_lost(testbed: &Testbed, key: &str) -> bool {
    let reported = poll(DETECTION_TIMEOUT, || {
        let lost = testbed.query::<ClusterStatus>(&["status"]).lost_keys;
        lost.into_iter().find(|lost| lost == key).ok_or_else(String::new)
    });
    reported.is_ok()
}

fn version(entry: &KeyEntry) -> Version {
    (entry.blob, entry.serial)
}

async fn verify(library: &client::Client, found: FoundBlob) -> Result<(), ClientError> {
    let reader = library.reader(Arc::new(found));
    let mut rows = reader.verified_rows();
    while rows.next().await?.is_some() {}
    Ok(())
}

async fn list(library: &client::Client) -> Result<Vec<(Key, Version)>, ClientError> {
    let (mut files, mut after) = (Vec::new(), None);
    loop {
        let page = library.list("", after.as_ref(), KEYS_PER_PAGE).await?;
        files.extend(page.keys.into_iter().map(|(key, entry)| (key, version(&entry))));
        after = page.continue_after;
        if after.is_none() {
            return Ok(files);
        }
    }
}

fn with_new_client<T>(
    testbed: &Testbed,
    work: impl AsyncFnOnce(&client::Client) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut options = ClientOptions::new(testbed.cluster.masters().split(',').map(str::to_owned).collect(), "soak");
    options.protection = testbed.cluster.access_key().map(|file| {
        let credentials = Credentials::read(&file).expect("cannot read the access key");
        Protection::new(&credentials, false).expect("cannot use the access key")
    });
    tokio::runtime::Runtime::new().expect("cannot create a Tokio runtime").block_on(async {
        let library = client::Client::open(options).await?;
        let result = work(&library).await;
        library.close().await;
        result
    })
}
