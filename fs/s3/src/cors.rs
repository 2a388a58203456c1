//! Cross-origin requests, and the operations on the CORS rules of a bucket.

use cairn_proto::wire::BucketSettingKind::Cors;
use http::header::VARY;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use s3s::dto::{
    CORSConfiguration, CORSRule, DeleteBucketCorsInput, DeleteBucketCorsOutput, GetBucketCorsInput,
    GetBucketCorsOutput, PutBucketCorsInput, PutBucketCorsOutput,
};
use s3s::{Body, S3ErrorCode, S3Request, S3Response, S3Result, s3_error};

use crate::error::custom;
use crate::model::cors_rules::{default_rule, permission, validate};
use crate::model::names::bucket_marker;
use crate::model::xml;
use crate::request::Head;
use crate::store::{Caller, Store};

const REQUEST_METHOD: &str = "access-control-request-method";

/// Responds to an `OPTIONS` request, which needs no signature.
pub(super) async fn preflight(store: &Store, head: &Head) -> S3Result<Response<Body>> {
    if head.text("origin").and(head.text(REQUEST_METHOD)).is_none() {
        return Err(custom(
            "BadRequest",
            StatusCode::BAD_REQUEST,
            "OPTIONS needs Origin and Access-Control-Request-Method",
        ));
    }
    let refusal = "no CORS rule allows this origin, method and headers; use PutBucketCors, or the setting cors_origins";
    let headers = response_headers(store, head).await?;
    let mut response = Response::new(Body::empty());
    *response.headers_mut() = headers.ok_or_else(|| custom("AccessForbidden", StatusCode::FORBIDDEN, refusal))?;
    let inputs = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";
    response.headers_mut().insert(VARY, HeaderValue::from_static(inputs));
    Ok(response)
}

/// Returns the CORS headers for the response, if the request has an origin that a rule allows.
pub(super) async fn response_headers(store: &Store, head: &Head) -> S3Result<Option<HeaderMap>> {
    let Some(origin) = head.text("origin") else { return Ok(None) };
    let stored = match head.target.get_bucket_name() {
        Some(bucket) => store.setting(&bucket_marker(bucket)?, Cors).await,
        None => Ok(None),
    };
    let rules = match stored {
        Ok(Some(stored)) => decode(&stored)?,
        Err(error) if *error.code() != S3ErrorCode::NoSuchBucket => return Err(error),
        _ => vec![default_rule(&store.options.cors_origins)],
    };
    let method = head.text(REQUEST_METHOD).unwrap_or(head.method.as_str());
    Ok(permission(&rules, origin, method, head.text("access-control-request-headers").unwrap_or_default()))
}

pub(super) async fn get(
    store: &Store,
    caller: &Caller,
    request: S3Request<GetBucketCorsInput>,
) -> S3Result<S3Response<GetBucketCorsOutput>> {
    let stored = store.read_setting(caller, &request.input.bucket, Cors).await?;
    let stored = stored.ok_or_else(|| s3_error!(NoSuchCORSConfiguration, "the bucket has no CORS rules"))?;
    Ok(S3Response::new(GetBucketCorsOutput { cors_rules: Some(decode(&stored)?) }))
}

pub(super) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<PutBucketCorsInput>,
) -> S3Result<S3Response<PutBucketCorsOutput>> {
    let PutBucketCorsInput { bucket, cors_configuration, .. } = request.input;
    validate(&cors_configuration.cors_rules)?;
    let document = xml::encode(&cors_configuration)?;
    store.write_setting(caller, &bucket, Cors, Some(document)).await?;
    Ok(S3Response::new(PutBucketCorsOutput {}))
}

pub(super) async fn delete(
    store: &Store,
    caller: &Caller,
    request: S3Request<DeleteBucketCorsInput>,
) -> S3Result<S3Response<DeleteBucketCorsOutput>> {
    store.write_setting(caller, &request.input.bucket, Cors, None).await?;
    Ok(S3Response::new(DeleteBucketCorsOutput {}))
}

fn decode(stored: &str) -> S3Result<Vec<CORSRule>> {
    Ok(xml::decode::<CORSConfiguration>(stored.as_bytes())?.cors_rules)
}
