//! Reads the XML or JSON body of a request within the memory budgets.

use cairn_proto::text;
use futures_util::TryStreamExt;
use http::Method;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use tokio::sync::OwnedSemaphorePermit;

use super::head::Head;
use crate::model::body_check::BodyCheck;
use crate::model::xml;
use crate::store::{Budget, Frames, REQUEST_DOCUMENTS_LIMIT_BYTES, SMALL_DOCUMENT_BYTES, Store};

/// Maximum size of a document. It fits 10,000 parts with checksums, and 1,000 keys of the maximum length.
const DOCUMENT_LIMIT_BYTES: usize = 4 << 20;

/// Returns whether the body of a request is a document, which may be empty.
pub(crate) fn has_document(head: &Head) -> bool {
    let has = |name| head.parameters.get(name).is_some();
    match head.method {
        Method::PUT => {
            head.target.as_object().is_none() || ["acl", "legal-hold", "retention", "tagging"].into_iter().any(has)
        }
        Method::POST => !has("uploads"),
        _ => false,
    }
}

/// Reads and verifies a document. Returns it in the form that `s3s` reads correctly, with the memory to parse it.
pub(crate) async fn read_document(
    store: &Store,
    head: &Head,
    mut frames: Frames,
) -> S3Result<(Vec<u8>, Option<OwnedSemaphorePermit>)> {
    let length = match head.text(CONTENT_LENGTH.as_str()).and_then(|length| length.parse().ok()) {
        Some(length @ 0..=DOCUMENT_LIMIT_BYTES) => length,
        Some(_) => return Err(s3_error!(MaxMessageLengthExceeded, "an XML body may have at most 4 MiB")),
        None if head.headers.contains_key(TRANSFER_ENCODING) => {
            return Err(s3_error!(MissingContentLength, "an XML body needs Content-Length"));
        }
        None => 0,
    };
    let _arriving = reserve(&store.arriving_documents, length).await?;
    let (mut document, mut trailers) = (Vec::with_capacity(length), None);
    let wrong_length = || s3_error!(IncompleteBody, "the body does not have the declared {length} bytes");
    while let Some(frame) = frames.try_next().await? {
        match frame.into_data() {
            Ok(data) if document.len() + data.len() > length => return Err(wrong_length()),
            Ok(data) => document.extend_from_slice(&data),
            Err(frame) => trailers = frame.into_trailers().ok(),
        }
    }
    if document.len() < length {
        return Err(wrong_length());
    }
    // The checksums of a completion describe the object.
    if head.parameters.get("uploadId").is_none() {
        let mut check = BodyCheck::new(&head.headers, None)?;
        check.update(&document);
        check.finish(trailers.as_ref())?;
    }
    let is_policy = head.parameters.get("policy").is_some();
    let code = if is_policy { S3ErrorCode::MalformedPolicy } else { S3ErrorCode::MalformedXML };
    let unreadable = |why| S3Error::with_message(code.clone(), format!("cannot read the document: {why}"));
    // A decoded copy is in no budget, so none is kept while the request waits.
    let parsed_bytes = xml::memory_to_parse(text::decode(&document).map_err(unreadable)?.as_bytes());
    if parsed_bytes > REQUEST_DOCUMENTS_LIMIT_BYTES {
        return Err(s3_error!(MalformedXML, "the document has more elements than any valid request"));
    }
    let memory = reserve(&store.parsed_documents, parsed_bytes).await?;
    let text = text::decode(&document).map_err(unreadable)?;
    let normalized = if is_policy { text.as_bytes().to_vec() } else { xml::normalize(text.as_bytes())? };
    Ok((normalized, memory))
}

async fn reserve(budget: &Budget, bytes: usize) -> S3Result<Option<OwnedSemaphorePermit>> {
    if bytes > SMALL_DOCUMENT_BYTES { budget.take(bytes).await.map(Some) } else { Ok(None) }
}
