//! One request: its authentication, and its way through `s3s`, which calls back for the admission and the operation.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock, OnceLock};

use async_trait::async_trait;
use cairn_client::RequestContext;
use cairn_proto::security::{Peer, Requester};
use cairn_proto::{Origin, wire};
use chrono::Utc;
use http::request::Parts;
use http::{Extensions, HeaderMap, HeaderValue, Method, Response};
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use s3s::{Body, S3, S3Error, S3Request, S3Response, S3Result, dto, s3_error};

use super::buckets::{absent, access, encryption, lifecycle, notification, public_block, tags, versioning};
use super::error::no_elected_master;
use super::outage::wait_for_outage;
use super::request::{
    Encoding, Head, Signature, check_encryption, check_features, has_document, known_operation, read_document,
    report_encryption,
};
use super::response::{append_last_elements, unquote_etag};
use super::store::{Caller, Frames, Store, UnreadBody};
use super::{buckets, cors, forms, health, objects, uploads};

/// The operations that public access can allow without a signature.
const PUBLIC_OPERATIONS: [&str; 6] =
    ["GetBucketLocation", "GetObject", "HeadBucket", "HeadObject", "ListObjects", "ListObjectsV2"];
static ANONYMOUS: LazyLock<Caller> = LazyLock::new(Caller::anonymous);

/// The state of one request. Cloning is cheap.
#[derive(Clone)]
pub(super) struct Exchange(Arc<State>);

struct State {
    store: Store,
    remote: SocketAddr,
    agent: Option<HeaderValue>,
    cors_headers: OnceLock<HeaderMap>,
    caller: OnceLock<Caller>,
    /// Set before `s3s` gets the request.
    head: OnceLock<Head>,
    operation: OnceLock<&'static str>,
    cause: OnceLock<String>,
}

impl Exchange {
    pub(super) fn new(store: Store, remote: SocketAddr, agent: Option<HeaderValue>) -> Self {
        let (cors_headers, caller, head, operation, cause) = Default::default();
        Self(Arc::new(State { store, remote, agent, cors_headers, caller, head, operation, cause }))
    }

    pub(super) fn remote(&self) -> SocketAddr {
        self.0.remote
    }

    /// Returns the operation, if it is supported and the request has no wrong signature.
    pub(super) fn operation(&self) -> Option<&'static str> {
        self.0.operation.get().copied()
    }

    /// Returns the caller, once its signature is verified.
    pub(super) fn caller(&self) -> Option<&Caller> {
        self.0.caller.get()
    }

    /// Returns the sender for the audit trail and the history.
    pub(super) fn requester(&self) -> Requester {
        let peer = self.caller().map_or(Peer::Stranger, Caller::peer);
        let requester = Requester::over_http(peer, self.0.remote, self.0.agent.clone());
        // The rest of the header can name the client's arguments.
        let program = requester.agent().split(['/', ' ']).next().unwrap_or_default().to_owned();
        let user = self.caller().map_or_default(|caller| caller.name().to_owned());
        let host = self.0.remote.ip().to_canonical().to_string();
        requester.with_origin(Origin::new(wire::Origin { host, user, program, ..wire::Origin::default() }))
    }

    pub(super) fn cors_headers(&self) -> HeaderMap {
        self.0.cors_headers.get().cloned().unwrap_or_default()
    }

    /// Returns the cause of the request's failure, if the response omits it.
    pub(super) fn cause(&self) -> Option<&str> {
        self.0.cause.get().map(String::as_str)
    }

    pub(super) fn record_cause(&self, error: &S3Error) {
        if let Some(cause) = error.source() {
            self.0.cause.get_or_init(|| cause.to_string());
        }
    }

    /// Serves the request. An outage of the masters ends it early unless it is authenticated, because it may then be
    /// changing data.
    pub(super) async fn run(&self, head: Parts, body: Frames) -> S3Result<Response<Body>> {
        let is_refused = async {
            wait_for_outage(&self.0.store.client).await;
            self.caller().is_none()
        };
        tokio::select! {
            biased;
            response = self.serve(head, body) => response,
            true = is_refused => Err(no_elected_master()),
        }
    }

    async fn serve(&self, head: Parts, body: Frames) -> S3Result<Response<Body>> {
        let State { store, remote, .. } = &*self.0;
        let mut head = Head::new(head, &store.options.domains)?;
        if head.method == Method::OPTIONS {
            self.0.operation.get_or_init(|| "Preflight");
            return cors::preflight(store, &head).await;
        }
        if let Some(probe) = health::Probe::of(&head) {
            self.0.operation.get_or_init(|| health::OPERATION);
            return Box::pin(probe.respond(&store.client, &head)).await;
        }
        if let Some(headers) = cors::response_headers(store, &head).await? {
            self.0.cors_headers.get_or_init(|| headers);
        }
        if let Some(bucket) = forms::bucket_of(&head) {
            let (caller, form) = Box::pin(forms::authenticate(store, &head, body, *remote)).await?;
            let caller = self.0.caller.get_or_init(|| caller);
            self.0.operation.get_or_init(|| forms::OPERATION);
            return RequestContext::on_behalf_of(
                &self.requester(),
                Box::pin(forms::post(store, caller, &head, bucket, form)),
            )
            .await;
        }
        let body = self.authenticate(&head).await?.decode(body, &mut head.headers)?;
        head.keep_effective_headers()?;
        self.route(self.0.head.get_or_init(|| head), body).await
    }

    /// Verifies the signature, if the request has one, and returns the encoding of the body.
    async fn authenticate(&self, head: &Head) -> S3Result<Encoding> {
        let Some(signature) = Signature::of(head, Utc::now())? else { return Ok(Encoding::default()) };
        let store = &self.0.store;
        let (caller, secret) =
            Caller::find(&store.client, &store.options.declared_ids, signature.credential.id, self.0.remote).await?;
        let encoding = signature.verify(&secret)?;
        self.0.caller.get_or_init(|| caller);
        Ok(encoding)
    }

    async fn route(&self, head: &Head, body: Frames) -> S3Result<Response<Body>> {
        let mut extensions = Extensions::new();
        extensions.insert(self.requester());
        // The admission refuses the documents of all other senders, so they get no memory.
        let document = if has_document(head) && self.caller().is_some_and(|caller| caller.require_valid().is_ok()) {
            let (document, memory) = read_document(&self.0.store, head, body).await?;
            extensions.insert(Arc::new(memory));
            document.into()
        } else {
            extensions.insert(UnreadBody::new(body));
            Body::empty()
        };
        let mut request = head.for_routing(document)?;
        *request.extensions_mut() = extensions;
        // The callbacks of `s3s` do not identify their request, so each request gets a service of its own.
        let mut service = S3ServiceBuilder::new(self.clone());
        // `s3s` sees no signature, but would skip the admission without a source of secrets.
        service.set_auth(SimpleAuth::new());
        service.set_access(self.clone());
        let response = RequestContext::on_behalf_of(&self.requester(), service.build().call(request)).await;
        let response = response.map_err(|error| s3_error!(InternalError, "cannot write the response: {error:?}"))?;
        let mut response = append_last_elements(response);
        if let Some((caller, operation)) = self.caller().zip(self.operation()) {
            report_encryption(caller, operation, &mut response);
        }
        Ok(if self.operation() == Some("GetObjectAttributes") { unquote_etag(response) } else { response })
    }

    /// Returns the caller, which may be anonymous for a public operation.
    fn admitted_caller(&self) -> S3Result<&Caller> {
        let is_public = self.operation().is_some_and(|operation| PUBLIC_OPERATIONS.contains(&operation));
        let caller = self.caller().or_else(|| is_public.then(|| &*ANONYMOUS));
        caller.ok_or_else(|| s3_error!(AccessDenied, "this operation is never public; sign the request"))
    }

    fn head(&self) -> &Head {
        self.0.head.get().expect("the head is set before the request is routed")
    }

    /// Returns the caller and the request for an operation, with all its headers and parameters.
    fn start<T>(&self, request: S3Request<T>) -> S3Result<(&Caller, S3Request<T>)> {
        let request = S3Request { headers: self.head().headers.clone(), uri: self.head().uri.clone(), ..request };
        Ok((self.admitted_caller()?, request))
    }
}

#[async_trait]
impl S3Access for Exchange {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result {
        let (operation, head) = (context.s3_op().name(), self.head());
        if let Some(known) = known_operation(operation) {
            self.0.operation.get_or_init(|| known);
        }
        self.admitted_caller()?.require_valid()?;
        check_features(operation, &head.headers, &head.parameters)?;
        check_encryption(self.admitted_caller()?, &head.headers, &head.parameters)
    }
}

/// Implements each method of [`S3`] with a function that also gets the store and the caller.
macro_rules! operations {
    ($($method:ident($input:ident) -> $output:ident = $function:path;)+) => {
        #[async_trait]
        impl S3 for Exchange {$(
            async fn $method(&self, request: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> {
                let (caller, request) = self.start(request)?;
                $function(&self.0.store, caller, request).await.inspect_err(|error| self.record_cause(error))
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
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput = versioning::get;
    put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput = versioning::put;
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput = cors::get;
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput = cors::put;
    delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput = cors::delete;
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput = access::get_acl;
    put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput = access::put_acl;
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput = access::get_policy;
    put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput = access::put_policy;
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput = access::delete_policy;
    get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput = access::policy_status;
    get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput = public_block::get;
    put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput = public_block::put;
    delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput = public_block::delete;
    put_bucket_ownership_controls(PutBucketOwnershipControlsInput) -> PutBucketOwnershipControlsOutput =
        access::put_ownership;
    get_bucket_ownership_controls(GetBucketOwnershipControlsInput) -> GetBucketOwnershipControlsOutput =
        access::get_ownership;
    delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput) -> DeleteBucketOwnershipControlsOutput =
        access::delete_ownership;
    get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput = tags::get;
    put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput = tags::put;
    delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput = tags::delete;
    get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput) -> GetBucketLifecycleConfigurationOutput =
        lifecycle::get;
    put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput) -> PutBucketLifecycleConfigurationOutput =
        lifecycle::put;
    delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput = lifecycle::delete;
    get_bucket_accelerate_configuration(GetBucketAccelerateConfigurationInput)
        -> GetBucketAccelerateConfigurationOutput = absent::acceleration;
    get_bucket_logging(GetBucketLoggingInput) -> GetBucketLoggingOutput = absent::logging;
    get_bucket_notification_configuration(GetBucketNotificationConfigurationInput)
        -> GetBucketNotificationConfigurationOutput = notification::get;
    put_bucket_notification_configuration(PutBucketNotificationConfigurationInput)
        -> PutBucketNotificationConfigurationOutput = notification::put;
    get_bucket_request_payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput = absent::payment;
    get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput = encryption::get;
    put_bucket_encryption(PutBucketEncryptionInput) -> PutBucketEncryptionOutput = encryption::put;
    delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput = encryption::delete;
    get_bucket_replication(GetBucketReplicationInput) -> GetBucketReplicationOutput = absent::replication;
    get_bucket_website(GetBucketWebsiteInput) -> GetBucketWebsiteOutput = absent::website;
    get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput =
        versioning::get_lock;
    put_object_lock_configuration(PutObjectLockConfigurationInput) -> PutObjectLockConfigurationOutput =
        versioning::put_lock;

    put_object(PutObjectInput) -> PutObjectOutput = objects::write::put;
    get_object(GetObjectInput) -> GetObjectOutput = objects::read::get;
    head_object(HeadObjectInput) -> HeadObjectOutput = objects::read::head;
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput = objects::tagging::get;
    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput = objects::tagging::put;
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput = objects::tagging::delete;
    get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput = objects::attributes::get;
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput = objects::acl::get;
    put_object_acl(PutObjectAclInput) -> PutObjectAclOutput = objects::acl::put;
    get_object_retention(GetObjectRetentionInput) -> GetObjectRetentionOutput = objects::lock::get_retention;
    put_object_retention(PutObjectRetentionInput) -> PutObjectRetentionOutput = objects::lock::put_retention;
    get_object_legal_hold(GetObjectLegalHoldInput) -> GetObjectLegalHoldOutput = objects::lock::get_hold;
    put_object_legal_hold(PutObjectLegalHoldInput) -> PutObjectLegalHoldOutput = objects::lock::put_hold;
    copy_object(CopyObjectInput) -> CopyObjectOutput = objects::copy::copy;
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = objects::delete::delete_one;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = objects::delete::delete_many;
    list_objects(ListObjectsInput) -> ListObjectsOutput = objects::list::version_1;
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output = objects::list::version_2;
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput = objects::list_versions::list;

    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput = uploads::lifecycle::create;
    upload_part(UploadPartInput) -> UploadPartOutput = uploads::parts::upload;
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput = uploads::parts::copy;
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput =
        uploads::complete::complete;
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput = uploads::lifecycle::abort;
    list_parts(ListPartsInput) -> ListPartsOutput = uploads::list::parts;
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput = uploads::list::uploads;
}
