//! One request on its way through `s3s`, which calls back for the secret, the admission and the operation.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Method};
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::{S3, S3Request, S3Response, S3Result, dto, s3_error};
use tokio::sync::OwnedSemaphorePermit;

use super::request::{Parameters, check_features, check_signed_headers, known_operation, with_signed_metadata};
use super::store::{Caller, Store};
use super::{buckets, objects, uploads};

/// Maximum size of an XML body. It fits 10,000 parts with checksums, and 1,000 keys of the maximum length.
pub(super) const DOCUMENT_LIMIT_BYTES: usize = 4 << 20;
/// Smaller XML bodies are not charged to the budget, so that slow clients with large ones cannot block them.
pub(super) const SMALL_DOCUMENT_BYTES: usize = 64 << 10;

/// The state of one request. Cloning is cheap.
#[derive(Clone)]
pub(super) struct Exchange(Arc<State>);

struct State {
    store: Store,
    remote: SocketAddr,
    parameters: Parameters,
    /// The access key that the request names. Its signature has been verified only once `operation` is set.
    caller: OnceLock<Caller>,
    operation: OnceLock<&'static str>,
    /// Set when the operation's own code starts.
    started: OnceLock<()>,
    document_memory: OnceLock<OwnedSemaphorePermit>,
}

impl Exchange {
    pub(super) fn new(store: Store, remote: SocketAddr, parameters: Parameters) -> Self {
        Self(Arc::new(State {
            store,
            remote,
            parameters,
            caller: OnceLock::new(),
            operation: OnceLock::new(),
            started: OnceLock::new(),
            document_memory: OnceLock::new(),
        }))
    }

    pub(super) fn parameters(&self) -> &Parameters {
        &self.0.parameters
    }

    /// Returns the operation, if it is supported and the request's signature was valid.
    pub(super) fn operation(&self) -> Option<&'static str> {
        self.0.operation.get().copied()
    }

    /// Returns the caller, under the conditions of [`Self::operation`].
    pub(super) fn caller(&self) -> Option<&Caller> {
        self.operation().and(self.0.caller.get())
    }

    pub(super) fn has_started(&self) -> bool {
        self.0.started.get().is_some()
    }

    /// Reserves memory for an XML body before `s3s` reads it.
    async fn reserve_document(&self, headers: &HeaderMap) -> S3Result {
        let length = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
        if length.is_none() && headers.contains_key("transfer-encoding")
            || headers.contains_key("x-amz-decoded-content-length")
        {
            return Err(s3_error!(MissingContentLength, "an XML body needs Content-Length, and must not be chunked"));
        }
        match length.unwrap_or(0) {
            0..=SMALL_DOCUMENT_BYTES => {}
            length @ ..=DOCUMENT_LIMIT_BYTES => {
                let memory = self.0.store.request_documents.take(length).await?;
                self.0.document_memory.get_or_init(|| memory);
            }
            _ => return Err(s3_error!(MaxMessageLengthExceeded, "an XML body may have at most 4 MiB")),
        }
        Ok(())
    }

    /// Returns the caller and the request for an operation.
    fn start<T>(&self, mut request: S3Request<T>) -> S3Result<(&Caller, S3Request<T>)> {
        self.0.started.get_or_init(|| ());
        request.headers = with_signed_metadata(request.headers, self.parameters())?;
        Ok((self.caller().ok_or_else(|| s3_error!(AccessDenied, "the request was not admitted"))?, request))
    }
}

#[async_trait]
impl S3Auth for Exchange {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        let (caller, secret) = Caller::find(&self.0.store.client, access_key, self.0.remote).await?;
        self.0.caller.set(caller).map_err(|_| s3_error!(InvalidArgument, "the request names two access keys"))?;
        Ok(secret)
    }
}

#[async_trait]
impl S3Access for Exchange {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result {
        let caller = context.credentials().and(self.0.caller.get());
        let caller = caller.ok_or_else(|| s3_error!(AccessDenied, "anonymous access is off; sign the request"))?;
        let (operation, headers) = (context.s3_op().name(), context.headers());
        check_signed_headers(headers, self.parameters())?;
        if let Some(known) = known_operation(operation) {
            self.0.operation.get_or_init(|| known);
        }
        caller.require_valid()?;
        check_features(operation, headers, self.parameters())?;
        if context.method() == Method::POST || operation == "CreateBucket" {
            self.reserve_document(headers).await?;
        }
        Ok(())
    }
}

/// Implements each method of [`S3`] with a function that also gets the store and the caller.
macro_rules! operations {
    ($($method:ident($input:ident) -> $output:ident = $function:path;)+) => {
        #[async_trait]
        impl S3 for Exchange {$(
            async fn $method(&self, request: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> {
                let (caller, request) = self.start(request)?;
                $function(&self.0.store, caller, request).await
            }
        )+}
    };
}

operations! {
    create_bucket(CreateBucketInput) -> CreateBucketOutput = buckets::create;
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput = buckets::delete;
    head_bucket(HeadBucketInput) -> HeadBucketOutput = buckets::head;
    list_buckets(ListBucketsInput) -> ListBucketsOutput = buckets::list;
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput = buckets::location;
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput = buckets::versioning;

    put_object(PutObjectInput) -> PutObjectOutput = objects::write::put;
    get_object(GetObjectInput) -> GetObjectOutput = objects::read::get;
    head_object(HeadObjectInput) -> HeadObjectOutput = objects::read::head;
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput = objects::read::tagging;
    copy_object(CopyObjectInput) -> CopyObjectOutput = objects::copy::copy;
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = objects::delete::delete_one;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = objects::delete::delete_many;
    list_objects(ListObjectsInput) -> ListObjectsOutput = objects::list::version_1;
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output = objects::list::version_2;
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput = objects::list::versions;

    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput = uploads::lifecycle::create;
    upload_part(UploadPartInput) -> UploadPartOutput = uploads::parts::upload;
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput = uploads::parts::copy;
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput =
        uploads::complete::complete;
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput = uploads::lifecycle::abort;
    list_parts(ListPartsInput) -> ListPartsOutput = uploads::list::parts;
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput = uploads::list::uploads;
}
