//! Checks of a request that `s3s` does not make.

mod aws_chunks;
mod body;
mod features;
mod host;
mod query;
mod signature;

pub(super) use body::{BodyState, guard_body};
pub(super) use features::{check_features, known_operation};
pub(super) use host::Domains;
pub(super) use query::Parameters;
pub(super) use signature::{
    add_signing_time, check_signed_headers, has_invalid_region, remove_ignored_headers, with_signed_metadata,
};
