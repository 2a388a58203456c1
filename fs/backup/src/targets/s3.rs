//! Requests to the target's bucket, with their retries.

mod endpoint;
mod fault;
mod transport;

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};
use tokio::time::{Instant, sleep};

use super::config::BucketConfig;
use super::format::names::{LISTS, PACKS};
use super::store::{Damage, Fetched, Listed, Meter, Store};
use crate::error::{Notify, unusable};
use endpoint::Endpoint;
use fault::Fault;
use transport::Transport;

/// The first and the longest pause before a request is repeated.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// Number of objects in one request to delete, which is the limit of S3.
const DELETE_BATCH: usize = 1000;
/// Number of concurrent requests to a store that deletes one object at a time.
const CONCURRENT_DELETIONS: usize = 8;
/// Once an object is unreadable, the reads of others are repeated for only this fraction of the timeout. A store with a
/// bad disk may have thousands.
const ROT_TIMEOUT_DIVISOR: u32 = 40;
/// Number of pages in a row without a new object, after which a listing counts as endless.
const MAX_FRUITLESS_PAGES: u32 = 1000;

pub(super) struct Bucket {
    store: AmazonS3,
    /// The same bucket, without SHA-256 checksums and bulk deletion.
    basic: AmazonS3,
    lacks_checksums: AtomicBool,
    lacks_bulk_deletion: AtomicBool,
    has_rot: AtomicBool,
    notify: Notify,
    etag_warning: Once,
    transport: Transport,
    /// The target, for errors.
    url: String,
    prefix: String,
    timeout: Duration,
    /// The fault that has outlasted the timeout. Later requests fail with it at once.
    outage: OnceLock<Fault>,
}

impl Bucket {
    pub(super) fn new(
        url: String,
        (bucket, prefix): (&str, &str),
        config: &BucketConfig,
        meter: Arc<Meter>,
        notify: Notify,
    ) -> Result<Self, Failure> {
        let endpoint = Endpoint::of(config, bucket)?;
        let transport = Transport::new(&endpoint, meter, notify).map_err(|why| unusable(&config.path, why))?;
        // With an endpoint and credentials, the library uses no default address and no metadata service.
        let builder = AmazonS3Builder::new()
            // In this style, the library takes the endpoint for the URL of the bucket.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(endpoint.url.as_str().trim_end_matches('/'))
            .with_access_key_id(&config.access_key_id)
            .with_secret_access_key(&config.secret_access_key)
            .with_region(&endpoint.region)
            .with_bucket_name(bucket)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(transport.clone());
        let build =
            |builder: AmazonS3Builder| builder.build().map_err(|error| unusable(&config.path, error.to_string()));
        Ok(Self {
            // A bucket with object lock demands a checksum.
            store: build(builder.clone().with_checksum_algorithm(Checksum::SHA256))?,
            basic: build(builder.with_disable_bulk_delete(true))?,
            lacks_checksums: AtomicBool::new(false),
            lacks_bulk_deletion: AtomicBool::new(false),
            has_rot: AtomicBool::new(false),
            notify,
            etag_warning: Once::new(),
            transport,
            url,
            prefix: prefix.to_owned(),
            timeout: endpoint.timeout,
            outage: OnceLock::new(),
        })
    }

    fn failed(&self, fault: &Fault) -> Failure {
        let why = format!("{fault}; {}", fault.next_step());
        if fault.is_temporary() { Failure::NotReady(why) } else { unusable(&self.url, why) }
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}{name}", self.prefix))
    }

    /// Repeats a request until it succeeds, fails for good, or has failed for the whole timeout.
    async fn retry<T, F: Future<Output = Result<T, Fault>>>(&self, request: impl Fn() -> F) -> Result<T, Fault> {
        let (mut pause, mut failing_since) = (FIRST_PAUSE, None);
        loop {
            if let Some(outage) = self.outage.get() {
                return Err(outage.clone());
            }
            match request().await {
                Err(fault) if fault.is_temporary() => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() >= self.timeout {
                        return Err(self.outage.get_or_init(|| fault).clone());
                    }
                }
                result => {
                    let is_full = result.as_ref().is_err_and(Fault::is_full);
                    self.transport.meter.was_full.fetch_or(is_full, Ordering::Relaxed);
                    return result;
                }
            }
            sleep(pause).await;
            pause = MAX_PAUSE.min(2 * pause);
        }
    }

    /// Works like [`Self::retry`], but blames the object instead of the target if only this read keeps failing.
    async fn retry_read<F: Future<Output = Result<Bytes, Fault>>>(&self, read: impl Fn() -> F) -> Result<Bytes, Fault> {
        let failing_since = OnceLock::new();
        self.retry(|| async {
            let fault = match read().await {
                Err(fault) if fault.may_be_rot() => fault,
                result => return result,
            };
            // The judgment must precede the end of the timeout, after which the whole target counts as failed.
            let divisor = if self.has_rot.load(Ordering::Relaxed) { ROT_TIMEOUT_DIVISOR } else { 2 };
            let is_lasting = failing_since.get_or_init(Instant::now).elapsed() >= self.timeout / divisor;
            if is_lasting && self.store.list(Some(&self.path(LISTS))).try_next().await.is_ok() {
                // The listing may have succeeded because an outage has just ended.
                return match read().await {
                    Err(last) if last.may_be_rot() => {
                        self.has_rot.store(true, Ordering::Relaxed);
                        Err(Fault::Unreadable(last.to_string()))
                    }
                    result => result,
                };
            }
            Err(fault)
        })
        .await
    }

    /// Omits the checksum if the store accepts objects only without it. The signature still covers the contents.
    async fn upload(&self, path: &Path, payload: &PutPayload) -> Result<Option<String>, Fault> {
        if self.lacks_checksums.load(Ordering::Relaxed) {
            return Ok(self.basic.put(path, payload.clone()).await?.e_tag);
        }
        let refusal = match self.store.put(path, payload.clone()).await.map_err(Fault::from) {
            Err(fault) if fault.may_lack_feature() => fault,
            result => return Ok(result?.e_tag),
        };
        match self.basic.put(path, payload.clone()).await.map_err(Fault::from) {
            Ok(stored) => {
                self.lacks_checksums.store(true, Ordering::Relaxed);
                Ok(stored.e_tag)
            }
            Err(fault) => Err(if fault.may_lack_feature() { refusal } else { fault }),
        }
    }

    /// Follows the pages itself, because the S3 library does not detect a repeated token.
    async fn list_all(&self, start: &str) -> Result<BTreeMap<Path, ObjectMeta>, Fault> {
        let (mut objects, mut tokens, mut page_token, mut fruitless) = (BTreeMap::new(), HashSet::new(), None, 0);
        loop {
            let options = PaginatedListOptions { page_token, ..PaginatedListOptions::default() };
            let (page, known) = (self.store.list_paginated(Some(start), options).await?, objects.len());
            objects.extend(page.result.objects.into_iter().map(|found| (found.location.clone(), found)));
            let Some(token) = page.page_token.filter(|token| !token.is_empty()) else { return Ok(objects) };
            fruitless = if objects.len() == known { fruitless + 1 } else { 0 };
            if !tokens.insert(token.clone()) || fruitless == MAX_FRUITLESS_PAGES {
                return Err(Fault::Incomplete("its pages repeat"));
            }
            page_token = Some(token);
        }
    }

    async fn delete_all(&self, names: &[String]) -> Result<(), Fault> {
        for batch in names.chunks(DELETE_BATCH) {
            if !self.lacks_bulk_deletion.load(Ordering::Relaxed) {
                let paths = || stream::iter(batch.iter().map(|name| Ok(self.path(name))).collect::<Vec<_>>()).boxed();
                let delete = || async { Ok(self.store.delete_stream(paths()).try_for_each(|_| future::ok(())).await?) };
                match self.retry(delete).await {
                    Ok(()) => continue,
                    Err(fault) if fault.may_lack_feature() => self.lacks_bulk_deletion.store(true, Ordering::Relaxed),
                    Err(fault) => return Err(fault),
                }
            }
            let deletions: Vec<_> = batch.iter().map(|name| self.delete_one(name)).collect();
            stream::iter(deletions).buffer_unordered(CONCURRENT_DELETIONS).try_collect::<()>().await?;
        }
        Ok(())
    }

    async fn delete_one(&self, name: &str) -> Result<(), Fault> {
        let path = self.path(name);
        match self.retry(|| async { Ok(self.basic.delete(&path).await?) }).await {
            // Another prune, or an attempt whose response was lost, has deleted the object.
            Err(fault) if fault.is_damage() => Ok(()),
            result => result,
        }
    }
}

#[async_trait]
impl Store for Bucket {
    async fn put(&self, name: &str, body: Vec<Bytes>) -> Result<Option<String>, Failure> {
        let (path, payload, first) = (self.path(name), body.into_iter().collect::<PutPayload>(), OnceLock::new());
        self.retry(|| async {
            // Only the response may have been lost, and a key that cannot delete may not be allowed to overwrite.
            if first.set(()).is_err() {
                match self.store.head(&path).await.map_err(Fault::from) {
                    Ok(found) if found.size == payload.content_length() as u64 => return Ok(found.e_tag),
                    Err(fault) if fault.is_temporary() => return Err(fault),
                    _ => {}
                }
            }
            Ok(self.upload(&path, &payload).await?.filter(|etag| !etag.is_empty()))
        })
        .await
        .map_err(|fault| self.failed(&fault))
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Fetched<Bytes> {
        let path = self.path(name);
        let read = || async {
            Ok(match range.clone() {
                Some(range) => self.store.get_range(&path, range).await?,
                None => self.store.get(&path).await?.bytes().await?,
            })
        };
        match self.retry_read(read).await {
            Ok(value) => Ok(Ok(value)),
            Err(Fault::TooLarge) => Ok(Err(Damage::Altered(name.to_owned()))),
            Err(Fault::Unreadable(cause)) => Ok(Err(Damage::Unreadable(name.to_owned(), cause))),
            Err(fault) if fault.is_archived() => Ok(Err(Damage::Archived(name.to_owned()))),
            Err(fault) if fault.is_damage() => Ok(Err(Damage::Missing(name.to_owned()))),
            Err(fault) => Err(self.failed(&fault)),
        }
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, Listed)>, Failure> {
        let start = format!("{}{directory}/", self.prefix);
        let convert = |found: ObjectMeta| {
            let name = found.location.as_ref().strip_prefix(&start)?.to_owned();
            let etag = found.e_tag.filter(|etag| !etag.is_empty());
            if directory == PACKS && etag.is_none() {
                let warning = "the target's listings have no ETags, so each run downloads the packs that it reuses";
                self.etag_warning.call_once(|| (self.notify)(format_args!("backup: {warning}")));
            }
            let (is_archived, modified) =
                (self.transport.is_archived(found.location.as_ref()), found.last_modified.into());
            Some((name, Listed { size: found.size, etag, modified, is_archived }))
        };
        let objects = self.retry(|| self.list_all(&start)).await.map_err(|fault| self.failed(&fault))?;
        Ok(objects.into_values().filter_map(convert).collect())
    }

    async fn delete(&self, names: &[String]) -> Result<(), Failure> {
        self.delete_all(names).await.map_err(|fault| self.failed(&fault))
    }
}
