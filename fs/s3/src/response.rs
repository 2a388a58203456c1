//! Finishes the responses of `s3s`.

use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use http::header::{CONTENT_RANGE, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use s3s::{Body, S3Error};

pub(super) const XML_DECLARATION: &str = r#"<?xml version="1.0" encoding="UTF-8"?>"#;
/// Interval between the spaces of a late response.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn error_response(error: S3Error) -> Response<Body> {
    let status = error.status_code().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    error.to_http_response().unwrap_or_else(|_| {
        let mut bare = Response::new(Body::empty());
        *bare.status_mut() = status;
        bare
    })
}

/// Returns a response with status 200 that sends spaces until `work` has its document, which may be an error.
pub(super) fn late_response(work: BoxFuture<'static, Response<Body>>) -> Response<Body> {
    let rest = stream::unfold(Some(work), |work| async move {
        let mut work = work?;
        let Ok(response) = tokio::time::timeout(KEEP_ALIVE_INTERVAL, &mut work).await else {
            return Some((Bytes::from_static(b" "), Some(work)));
        };
        let document = document_of(&response).unwrap_or_default();
        Some((document.slice_ref(document.strip_prefix(XML_DECLARATION.as_bytes()).unwrap_or(&document)), None))
    });
    let pieces = stream::once(ready(Bytes::from(XML_DECLARATION))).chain(rest);
    let frames = pieces.map(|piece| Ok::<_, Infallible>(Frame::data(piece)));
    let mut response = Response::new(Body::http_body_unsync(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    response
}

/// Removes the quotes of the ETag in a document. `GetObjectAttributes` has none, but `s3s` always writes them.
pub(super) fn unquote_etag(response: Response<Body>) -> Response<Body> {
    let Some(document) = document_of(&response) else { return response };
    let document = String::from_utf8_lossy(&document).replace("<ETag>\"", "<ETag>").replace("\"</ETag>", "</ETag>");
    response.map(|_| document.into())
}

/// An extension of a response: XML that follows the other children of its document's root.
#[derive(Clone)]
pub(super) struct LastElements(pub Vec<u8>);

/// Moves the [`LastElements`] of a response, if it has any, into its document.
pub(super) fn append_last_elements(mut response: Response<Body>) -> Response<Body> {
    let Some(LastElements(elements)) = response.extensions_mut().remove::<LastElements>() else { return response };
    let document = document_of(&response).unwrap_or_default();
    let (start, end_tag) = document.split_at(memchr::memrchr(b'<', &document).unwrap_or(0));
    response.map(|_| [start, elements.as_slice(), end_tag].concat().into())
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

    use super::{KEEP_ALIVE_INTERVAL, XML_DECLARATION, document_of, element, error_response, finish, late_response};

    #[test]
    fn errors_have_the_request_id_and_no_control_characters() {
        let response = finish(error_response(s3_error!(NoSuchKey, "a\u{1}<")), "17");
        let document = document_of(&response).unwrap();
        assert_eq!(response.headers()["x-amz-request-id"], "17");
        let texts = ["Code", "Message", "RequestId"].map(|name| element(&document, name).unwrap());
        assert_eq!(texts, ["NoSuchKey", "a&#x1;&lt;", "17"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_error_is_one_document() {
        let work = async {
            tokio::time::sleep(KEEP_ALIVE_INTERVAL * 5 / 2).await;
            error_response(s3_error!(PreconditionFailed))
        };
        let document = late_response(Box::pin(work)).body_mut().store_all_limited(1000).await.unwrap();
        assert_eq!(document, format!("{XML_DECLARATION}  <Error><Code>PreconditionFailed</Code></Error>"));
    }
}
