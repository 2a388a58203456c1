//! A client for the S3 gateway that records each result in the history.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::client::{Client, EXIT_NOT_FOUND, Recorded, Target};
use super::content::Content;
use super::event::{Access, ChangeKind, ErrorCode, Observation, Outcome, Part, Place};
use crate::s3_client::{Condition, ObjectPart, PayloadSigning, S3Client, S3Endpoint, S3Error, Upload};
use crate::status::ListedKey;

const BUCKET: &str = "soak";
/// The prefix under which the gateway stores open uploads.
const UPLOADS_PREFIX: &str = ".s3/";
/// The largest page of a listing that S3 allows.
pub(super) const MAX_PAGE_KEYS: usize = 1000;

/// Returns the key of the object `name`, which is also its path in requests.
pub(super) fn object_key(name: &str) -> String {
    format!("{BUCKET}/{name}")
}

/// Returns true for the bucket's marker and the keys of open uploads, whose changes are not recorded.
pub(super) fn is_internal_key(key: &str) -> bool {
    key.starts_with(UPLOADS_PREFIX) || key == object_key("")
}

/// The idle connections of a process. There is at most one for each thread that has sent requests concurrently.
#[derive(Debug)]
pub(super) struct Connections {
    endpoint: S3Endpoint,
    idle: Mutex<Vec<S3Client>>,
}

impl Connections {
    pub(super) fn new(s3_env: &Path) -> Self {
        Self { endpoint: S3Endpoint::from_env_file(s3_env), idle: Mutex::default() }
    }

    fn with_one<T>(&self, send: impl FnOnce(&mut S3Client) -> T) -> T {
        let idle = self.idle.lock().pop();
        let mut client = idle.unwrap_or_else(|| S3Client::new(self.endpoint.clone(), PayloadSigning::Signed));
        let result = send(&mut client);
        self.idle.lock().push(client);
        result
    }
}

#[derive(Debug)]
pub(super) struct Gateway {
    client: Client,
    connections: Arc<Connections>,
}

impl Gateway {
    pub(super) fn new(client: Client, connections: Arc<Connections>) -> Self {
        Self { client, connections }
    }

    pub(super) fn create_bucket(&self) -> Recorded {
        self.write_without_change(BUCKET, "CreateBucket", |s3| s3.create_bucket(BUCKET))
    }

    /// Aborts the uploads that failed operations left open, and deletes the bucket, which must have no objects.
    pub(super) fn delete_bucket(&self) -> Recorded {
        for upload in self.write_without_change(BUCKET, "ListMultipartUploads", |s3| s3.list_uploads(BUCKET))? {
            self.write_without_change(BUCKET, "AbortMultipartUpload", |s3| s3.abort_upload(&upload))?;
        }
        self.write_without_change(BUCKET, "DeleteBucket", |s3| s3.delete_bucket(BUCKET))
    }

    /// Deletes the parts that may remain if a fault hits the gateway just after an upload has ended.
    pub(super) fn delete_orphaned_parts(&self) -> Recorded {
        let target = self.client.target(Place::CommandLine, UPLOADS_PREFIX, Access::Write)?;
        for ListedKey { key, .. } in
            target.command(&["ls", "--json", &format!("{UPLOADS_PREFIX}*")], &[EXIT_NOT_FOUND])?.json_lines()
        {
            target.command(&["rm", &key], &[EXIT_NOT_FOUND])?;
        }
        Ok(())
    }

    /// Writes an object, and returns its `ETag`.
    pub(super) fn put(&self, key: &str, bytes: &[u8]) -> Recorded<String> {
        self.change(key, Some(bytes), "PutObject", |s3| s3.put(key, bytes, Condition::Always))
    }

    /// Writes an object. Returns false if the gateway reports that the condition does not hold.
    pub(super) fn put_if(&self, key: &str, bytes: &[u8], condition: Condition) -> Recorded<bool> {
        self.change_if(key, bytes, "conditional PutObject", |s3| s3.put(key, bytes, condition))
    }

    /// Copies an object that holds `bytes`.
    pub(super) fn copy(&self, from: &str, to: &str, bytes: &[u8]) -> Recorded {
        self.change(to, Some(bytes), "CopyObject", |s3| s3.copy(from, to))
    }

    pub(super) fn delete(&self, key: &str) -> Recorded {
        self.change(key, None, "DeleteObject", |s3| s3.delete(key))
    }

    pub(super) fn create_upload(&self, key: &str) -> Recorded<Upload> {
        self.write_without_change(key, "CreateMultipartUpload", |s3| s3.create_upload(key))
    }

    /// Uploads a part, and returns its `ETag`.
    pub(super) fn upload_part(&self, key: &str, upload: &Upload, number: usize, bytes: &[u8]) -> Recorded<String> {
        self.write_without_change(key, "UploadPart", |s3| s3.upload_part(upload, number, bytes))
    }

    /// Completes an upload whose parts hold `bytes`.
    pub(super) fn complete(&self, key: &str, upload: &Upload, etags: &[String], bytes: &[u8]) -> Recorded {
        let complete = |s3: &mut S3Client| s3.complete_upload(upload, etags, Condition::Always);
        self.change(key, Some(bytes), "CompleteMultipartUpload", complete).map(drop)
    }

    /// Like [`Self::put_if`], but through an upload with one part. A refused upload stays open until the final checks.
    pub(super) fn upload_if(&self, key: &str, bytes: &[u8], condition: Condition) -> Recorded<bool> {
        let upload = self.create_upload(key)?;
        let etags = [self.upload_part(key, &upload, 1, bytes)?];
        let complete = |s3: &mut S3Client| s3.complete_upload(&upload, &etags, condition);
        self.change_if(key, bytes, "conditional CompleteMultipartUpload", complete)
    }

    /// Aborts an upload whose parts hold `bytes`, which must never become visible.
    pub(super) fn abort(&self, key: &str, upload: &Upload, bytes: &[u8]) -> Recorded {
        let target = self.client.target(Place::Gateway, key, Access::Write)?;
        target.record_change(target.opened, ChangeKind::Replace, Some(bytes), Outcome::Failed);
        self.send(&target, "AbortMultipartUpload", |s3| s3.abort_upload(upload))
    }

    pub(super) fn get(&self, key: &str) -> Recorded {
        self.observe(key, "GetObject", |s3| {
            let mut bytes = Vec::new();
            let found = ignore_error(404, "NoSuchKey", s3.get(key, &mut |piece| bytes.extend_from_slice(piece)))?;
            Ok(Observation::Content(found.map(|()| Content::describe(&bytes))))
        })
    }

    pub(super) fn get_range(&self, key: &str, range: Range<usize>) -> Recorded {
        let describe = |ObjectPart { object_length, bytes }| Part { object_length, content: Content::describe(&bytes) };
        self.observe(key, "ranged GetObject", |s3| {
            let found = ignore_error(404, "NoSuchKey", ignore_error(416, "InvalidRange", s3.get_range(key, &range)))?;
            Ok(found.map_or(Observation::Content(None), |part| Observation::Range(range, part.map(describe))))
        })
    }

    pub(super) fn head(&self, key: &str) -> Recorded {
        self.observe(key, "HeadObject", |s3| ignore_error(404, "", s3.head(key)).map(Observation::Length))
    }

    /// Lists the bucket in pages of `page_keys`.
    pub(super) fn list(&self, page_keys: usize) -> Recorded<Vec<String>> {
        let target = self.client.target(Place::Gateway, &object_key(""), Access::Read)?;
        let keys = self.send(&target, "ListObjectsV2", |s3| s3.list(BUCKET, page_keys))?;
        target.record_listing(&keys);
        Ok(keys)
    }

    fn observe(&self, key: &str, name: &str, request: impl S3Request<Observation>) -> Recorded {
        let target = self.client.target(Place::Gateway, key, Access::Read)?;
        target.record_observation(self.send(&target, name, request)?);
        Ok(())
    }

    /// Sends a request that replaces the object with `bytes`, or deletes it.
    fn change<T>(&self, key: &str, bytes: Option<&[u8]>, name: &str, request: impl S3Request<T>) -> Recorded<T> {
        let target = self.client.target(Place::Gateway, key, Access::Write)?;
        let result = self.send(&target, name, request);
        target.record_change(target.opened, ChangeKind::Replace, bytes, Outcome::of_commit(&result));
        result
    }

    fn change_if(&self, key: &str, bytes: &[u8], name: &str, request: impl S3Request<String>) -> Recorded<bool> {
        let target = self.client.target(Place::Gateway, key, Access::Write)?;
        let result = self.send(&target, name, |s3| Ok(ignore_error(412, "PreconditionFailed", request(s3))?.is_some()));
        let outcome = if result == Ok(false) { Outcome::Failed } else { Outcome::of_commit(&result) };
        target.record_change(target.opened, ChangeKind::Replace, Some(bytes), outcome);
        result
    }

    fn write_without_change<T>(&self, key: &str, name: &str, request: impl S3Request<T>) -> Recorded<T> {
        self.send(&self.client.target(Place::Gateway, key, Access::Write)?, name, request)
    }

    /// Sends a request, and records a failure in the history.
    fn send<T>(&self, target: &Target, name: &str, request: impl S3Request<T>) -> Recorded<T> {
        self.connections.with_one(request).map_err(|error| {
            let code = match error {
                S3Error::NotSent(_) => ErrorCode::NoConnection,
                S3Error::Broken(_) => ErrorCode::BrokenConnection,
                S3Error::Status { status, .. } => ErrorCode::Status(status),
                S3Error::InvalidResponse(_) => ErrorCode::InvalidResponse,
            };
            target.record_failure(target.opened, name, code, error.to_string())
        })
    }
}

/// A function that sends a request on the connection that it is given.
trait S3Request<T>: FnOnce(&mut S3Client) -> Result<T, S3Error> {}

impl<T, F: FnOnce(&mut S3Client) -> Result<T, S3Error>> S3Request<T> for F {}

/// Maps an expected error response to `Ok(None)`.
fn ignore_error<T>(status: u16, code: &str, result: Result<T, S3Error>) -> Result<Option<T>, S3Error> {
    match result {
        Err(S3Error::Status { status: seen, code: seen_code, .. }) if seen == status && seen_code == code => Ok(None),
        result => result.map(Some),
    }
}
