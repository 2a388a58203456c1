//! Finishes the responses of `s3s`.

use bytes::Bytes;
use http::header::{CONTENT_RANGE, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};
use s3s::{Body, S3Error, s3_error};

/// Messages for the errors that `s3s` returns without one.
const MISSING_MESSAGES: [(&str, &str); 4] = [
    ("InvalidBucketName", "a bucket name has 3 to 63 lower-case letters, digits, dots and hyphens"),
    ("InvalidURI", "the URL is not valid percent-encoded UTF-8"),
    ("KeyTooLongError", "the bucket and the key together may have at most 1023 bytes"),
    ("SignatureDoesNotMatch", "the signature is wrong; check the secret, and that no proxy changes signed headers"),
];

pub(super) fn error_response(error: S3Error) -> Response<Body> {
    let status = error.status_code().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    error.to_http_response().unwrap_or_else(|_| {
        let mut bare = Response::new(Body::empty());
        *bare.status_mut() = status;
        bare
    })
}

/// Returns the error after which clients sign their request again for `region`.
pub(super) fn wrong_region(region: &str) -> Response<Body> {
    let response = error_response(s3_error!(AuthorizationHeaderMalformed, "sign the request for the region {region}"));
    response.map(|body| with_element(body.bytes().unwrap_or_default(), "Region", region).into())
}

/// Appends an element to an error. Other documents stay as they are. `text` must need no escaping.
fn with_element(document: Bytes, name: &str, text: &str) -> Bytes {
    match document.strip_suffix(b"</Error>") {
        Some(start) => [start, format!("<{name}>{text}</{name}></Error>").as_bytes()].concat().into(),
        None => document,
    }
}

/// Returns the XML document of a response. The contents of an object have a length header instead.
pub(super) fn document_of(response: &Response<Body>) -> Option<Bytes> {
    let is_xml = response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == "application/xml");
    response.body().bytes().filter(|_| is_xml && !response.headers().contains_key("content-length"))
}

/// Returns the text of the first element `name` in a document that `s3s` has written.
pub(super) fn element<'a>(document: &'a [u8], name: &str) -> Option<&'a str> {
    let (_, rest) = std::str::from_utf8(document).ok()?.split_once(&format!("<{name}>"))?;
    rest.split('<').next()
}

/// Adds the request's id, sets the status of a partial response, and escapes control characters in its document.
pub(super) fn finish(mut response: Response<Body>, id: &str) -> Response<Body> {
    response
        .headers_mut()
        .extend(HeaderValue::try_from(id).map(|id| (http::HeaderName::from_static("x-amz-request-id"), id)));
    if response.status() == StatusCode::OK && response.headers().contains_key(CONTENT_RANGE) {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    if let Some(mut document) = document_of(&response) {
        if !response.status().is_success() {
            let bare_code = element(&document, "Code").filter(|_| element(&document, "Message").is_none());
            if let Some((_, message)) = MISSING_MESSAGES.iter().find(|(code, _)| Some(*code) == bare_code) {
                document = with_element(document, "Message", message);
            }
            document = with_element(document, "RequestId", id);
        }
        *response.body_mut() = escape_controls(document).into();
    }
    response
}

/// Replaces control characters with references, as S3 does. A parser would turn a literal carriage return in a key
/// into a line feed. `s3s` writes no white space between elements, so all of them are in text.
fn escape_controls(document: Bytes) -> Bytes {
    if document.iter().all(|byte| *byte >= b' ') {
        return document;
    }
    let mut escaped = Vec::with_capacity(document.len());
    for byte in document {
        if byte < b' ' {
            escaped.extend(format!("&#x{byte:X};").bytes());
        } else {
            escaped.push(byte);
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use s3s::s3_error;

    use super::{document_of, element, error_response, finish};

    #[test]
    fn errors_have_the_request_id_and_no_control_characters() {
        let response = finish(error_response(s3_error!(NoSuchKey, "a\u{1}<")), "17");
        let document = document_of(&response).unwrap();
        assert_eq!(response.headers()["x-amz-request-id"], "17");
        let texts = ["Code", "Message", "RequestId"].map(|name| element(&document, name).unwrap());
        assert_eq!(texts, ["NoSuchKey", "a&#x1;&lt;", "17"]);
        let document = document_of(&finish(error_response(s3_error!(SignatureDoesNotMatch)), "17")).unwrap();
        assert!(element(&document, "Message").unwrap().contains("check the secret"));
    }
}
