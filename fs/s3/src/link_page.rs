//! Explains to a person why a presigned URL does not work. Programs get the XML of the error.

use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use s3s::Body;

use crate::request::EXPIRED_LINK;

/// Returns whether a browser has opened a presigned URL as a page.
pub(super) fn is_wanted(head: &Parts) -> bool {
    // Java's default also begins with `text/html`, but only browsers name XHTML.
    let is_browser =
        head.headers.get(ACCEPT).is_some_and(|types| types.as_bytes().starts_with(b"text/html,application/xhtml+xml"));
    is_browser && head.method == Method::GET && head.uri.query().is_some_and(|query| query.contains("Signature="))
}

/// Replaces the document of an error with `message` by a page. The page has no text from the request.
pub(super) fn replace(mut response: Response<Body>, message: Option<&str>) -> Response<Body> {
    let sentence = match response.status() {
        _ if message == Some(EXPIRED_LINK) => "This link has expired. Ask its sender for a new one.",
        StatusCode::NOT_FOUND => "The file of this link was deleted or moved. Ask its sender for a new link.",
        StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN => {
            "This link is incomplete, or no longer valid. Copy all of it, or ask its sender for a new one."
        }
        status if status.is_server_error() => "The file is unavailable now. Try again later.",
        _ => return response,
    };
    let fields = [
        (CONTENT_TYPE, "text/html; charset=utf-8"),
        (CONTENT_SECURITY_POLICY, "default-src 'none'; img-src data:; style-src 'unsafe-inline'"),
        (CACHE_CONTROL, "no-store"),
    ];
    response.headers_mut().extend(fields.map(|(name, value)| (name, HeaderValue::from_static(value))));
    let page = format!(
        r#"<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>This link does not work</title>
<link rel="icon" href="data:,">
<body style="margin: 25vh 1.5rem; font-family: system-ui, sans-serif; text-align: center">
<h1 style="font-size: 1.3rem">This link does not work</h1>
<p>{sentence}</p>
</html>
"#
    );
    response.map(|_| page.into())
}
