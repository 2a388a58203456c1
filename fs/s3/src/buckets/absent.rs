//! The true answers to questions about features that no bucket has.

use http::StatusCode;
use s3s::dto::{self, Payer};
use s3s::{S3Request, S3Response, S3Result};

use crate::error::custom;
use crate::store::{Caller, Store};

/// Defines operations that give a fixed answer to a caller with any right in the bucket.
macro_rules! answers {
    ($($function:ident($input:ident) -> $output:ident = $answer:expr;)+) => {$(
        pub(crate) async fn $function(
            store: &Store,
            caller: &Caller,
            request: S3Request<dto::$input>,
        ) -> S3Result<S3Response<dto::$output>> {
            store.require_visible(caller, &request.input.bucket).await?;
            $answer.map(S3Response::new)
        }
    )+};
}

answers! {
    acceleration(GetBucketAccelerateConfigurationInput) -> GetBucketAccelerateConfigurationOutput = Ok(empty());
    logging(GetBucketLoggingInput) -> GetBucketLoggingOutput = Ok(empty());
    payment(GetBucketRequestPaymentInput) -> GetBucketRequestPaymentOutput =
        Ok(dto::GetBucketRequestPaymentOutput { payer: Some(Payer::from_static(Payer::BUCKET_OWNER)) });
    replication(GetBucketReplicationInput) -> GetBucketReplicationOutput =
        missing("ReplicationConfigurationNotFoundError");
    website(GetBucketWebsiteInput) -> GetBucketWebsiteOutput = missing("NoSuchWebsiteConfiguration");
}

fn empty<T: Default>() -> T {
    T::default()
}

fn missing<T>(code: &'static str) -> S3Result<T> {
    Err(custom(code, StatusCode::NOT_FOUND, "the bucket has no such configuration"))
}
