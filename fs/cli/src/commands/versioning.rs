//! Commands that set the versioning and object lock of a bucket, and the locks of its versions.

mod bucket;
mod retain;

pub(crate) use bucket::VersioningArguments;
pub(crate) use retain::RetainArguments;

/// The consequence of compliance retention, for previews.
const COMPLIANCE_CONSEQUENCE: &str = "not even an administrator can shorten that or free the space";
