//! `PostObject`: uploads by presigned HTML forms.

pub(super) mod multipart;
pub(super) mod policy;

use std::net::SocketAddr;

use chrono::Utc;
use http::header::{CONTENT_TYPE, ETAG, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use quick_xml::escape::partial_escape;
use s3s::dto::Tagging;
use s3s::{Body, S3Error, S3Result, s3_error};

use crate::model::body_check::Hashes;
use crate::model::names::ObjectName;
use crate::model::stored_headers::CONTENT_HEADERS;
use crate::model::tags::{OBJECT_TAGS_LIMIT, TAGGING_HEADER, Tags};
use crate::model::version::{add_id, written_id};
use crate::model::{lock, xml};
use crate::objects::write::write;
use crate::request::{
    ALGORITHM, Credential, Head, SigningKey, check_encryption, check_features, encode_component, object_url,
    report_encryption,
};
use crate::response::XML_DECLARATION;
use crate::store::{Caller, Frames, RequestBody, Store};
use multipart::{Fields, Form, insert_file_name};
use policy::Policy;

pub(super) const OPERATION: &str = "PostObject";

/// Returns the bucket to which a request posts a form, if it does.
pub(super) fn bucket_of(head: &Head) -> Option<&str> {
    let is_form = || content_type(head).to_ascii_lowercase().starts_with("multipart/form-data");
    head.target.as_bucket().filter(|_| head.method == Method::POST && is_form())
}

fn content_type(head: &Head) -> &str {
    head.text(CONTENT_TYPE.as_str()).unwrap_or_default()
}

/// Reads a form up to its file, and verifies the signature of its policy.
pub(super) async fn authenticate(
    store: &Store,
    head: &Head,
    frames: Frames,
    remote: SocketAddr,
) -> S3Result<(Caller, Form)> {
    // The sender is still unknown, so the fields have one deadline together, like the headers.
    let form = tokio::time::timeout(store.options.client_timeout, Form::read(content_type(head), frames)).await;
    let form = form.map_err(|_| s3_error!(RequestTimeout, "the fields of the form did not arrive in time"))??;
    let fields = &form.fields;
    let (credential, signature) = if let Some(signature) = fields.get("x-amz-signature") {
        let algorithm = field(fields, "x-amz-algorithm")?;
        let credential = Credential::parse(field(fields, "x-amz-credential")?).filter(|_| algorithm == ALGORITHM);
        let invalid = || s3_error!(InvalidArgument, "x-amz-credential or x-amz-algorithm is not valid");
        (credential.ok_or_else(invalid)?, signature.as_str())
    } else if let Some(id) = fields.get("awsaccesskeyid") {
        (Credential { id, scope: None }, field(fields, "signature")?)
    } else {
        return Err(s3_error!(AccessDenied, "a form needs a policy and its signature before the file"));
    };
    let policy = field(fields, "policy")?;
    let (caller, secret) = Caller::find(&store.client, &store.options.declared_ids, credential.id, remote).await?;
    SigningKey::new(credential, &secret).verify([policy], signature)?;
    Ok((caller, form))
}

/// Checks an authenticated form against its policy, and stores its file.
pub(super) async fn post(
    store: &Store,
    caller: &Caller,
    head: &Head,
    bucket: &str,
    form: Form,
) -> S3Result<Response<Body>> {
    let Form { mut fields, file_name, file } = form;
    caller.require_valid()?;
    let policy = Policy::parse(field(&fields, "policy")?)?;
    insert_file_name(&mut fields, &file_name)?;
    if fields.insert("bucket".to_owned(), bucket.to_owned()).is_some_and(|named| named != bucket) {
        return Err(s3_error!(AccessDenied, "the form names another bucket than its URL"));
    }
    let key = field(&fields, "key")?;
    policy.check(&fields, Utc::now())?;
    let headers = headers_of(&fields)?;
    for headers in [&head.headers, &headers] {
        check_features(OPERATION, headers, &head.parameters)?;
        check_encryption(caller, headers, &head.parameters)?;
    }
    if !lock::covers(lock::of_request(&headers)?, lock::of_request(&head.headers)?) {
        return Err(s3_error!(InvalidArgument, "a form must have its lock in fields, not in headers"));
    }
    let body = RequestBody::of_form(file, policy.sizes, &headers)?;
    let (hashes, version) = write(store, caller, &ObjectName::new(bucket, key)?, &headers, body).await?;
    let mut response =
        success(&fields, [&object_url(&store.options, &head.headers, bucket, key), bucket, key], &hashes)?;
    add_id(response.headers_mut(), written_id(version));
    report_encryption(caller, OPERATION, &mut response);
    Ok(response)
}

fn field<'a>(fields: &'a Fields, name: &str) -> S3Result<&'a str> {
    let value = fields.get(name).map(String::as_str);
    value.ok_or_else(|| s3_error!(InvalidArgument, "the form needs the field {name} before the file"))
}

/// Returns the headers of the `PutObject` request that is equivalent to a form.
fn headers_of(fields: &Fields) -> S3Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in fields {
        let (header, value) = match name.as_str() {
            "acl" => ("x-amz-acl", value.clone()),
            "tagging" if !value.is_empty() => {
                let list = xml::decode::<Tagging>(value.as_bytes())?.tag_set;
                (TAGGING_HEADER, Tags::new(list, OBJECT_TAGS_LIMIT)?.to_header())
            }
            name @ ("content-md5" | "if-match" | "if-none-match") => (name, value.clone()),
            name if name.starts_with("x-amz-") || CONTENT_HEADERS.contains(&name) => (name, value.clone()),
            _ => continue,
        };
        let header = HeaderName::try_from(header).ok().zip(HeaderValue::try_from(value).ok());
        let (header, value) =
            header.ok_or_else(|| s3_error!(InvalidArgument, "the field {name:?} is not a valid header"))?;
        headers.insert(header, value);
    }
    Ok(headers)
}

/// Returns the response that the fields `success_action_*` select. Invalid ones are ignored, as in S3.
fn success(fields: &Fields, [url, bucket, key]: [&str; 3], hashes: &Hashes) -> S3Result<Response<Body>> {
    let etag = format!("\"{}\"", hashes.etag);
    let redirect = fields.get("success_action_redirect").or_else(|| fields.get("redirect"));
    let redirect = redirect.filter(|target| target.contains("://")).and_then(|target| {
        let (page, fragment) = target.split_at(target.find('#').unwrap_or(target.len()));
        let ([key, etag], joint) = ([key, &etag].map(encode_component), if page.contains('?') { '&' } else { '?' });
        HeaderValue::try_from(format!("{page}{joint}bucket={bucket}&key={key}&etag={etag}{fragment}")).ok()
    });
    let response = Response::builder().header(ETAG, &etag);
    let response = match (redirect, fields.get("success_action_status").map(String::as_str)) {
        (Some(target), _) => response.status(StatusCode::SEE_OTHER).header(LOCATION, target).body(Body::empty()),
        (None, Some("201")) => {
            let elements = [("Location", url), ("Bucket", bucket), ("Key", key), ("ETag", &etag)];
            let elements = elements.map(|(name, text)| format!("<{name}>{}</{name}>", partial_escape(text))).concat();
            let response =
                response.status(StatusCode::CREATED).header(LOCATION, url).header(CONTENT_TYPE, "application/xml");
            response.body(format!("{XML_DECLARATION}<PostResponse>{elements}</PostResponse>").into())
        }
        (None, Some("200")) => response.header(LOCATION, url).body(Body::empty()),
        (None, _) => response.status(StatusCode::NO_CONTENT).header(LOCATION, url).body(Body::empty()),
    };
    let mut response = response.map_err(S3Error::internal_error)?;
    if let Some(checksum) = &hashes.checksum {
        checksum.add_to(response.headers_mut());
    }
    Ok(response)
}
