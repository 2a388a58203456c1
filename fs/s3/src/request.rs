//! Authenticates and reads a request. `s3s` only routes it, and converts its parameters and its document.

mod aws_chunks;
mod body;
mod document;
mod encryption;
mod features;
mod head;
mod query;
mod signature;
mod signing_key;

pub(super) use body::{Encoding, receive};
pub(super) use document::{has_document, read_document};
pub(super) use encryption::{check_encryption, report_encryption};
pub(super) use features::{check_features, known_operation};
pub(super) use head::{Head, object_url};
pub(super) use query::{Parameters, encode_component};
pub(super) use signature::{EXPIRED_LINK, Signature};
pub(super) use signing_key::{ALGORITHM, Credential, SigningKey};
