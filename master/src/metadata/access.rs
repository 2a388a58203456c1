//! Access control: the stored access keys, their validity, and the audit log of deletions.

mod deletion_log;
mod file_rights;
mod guess_limit;
mod invitations;
mod keys;
mod s3_secrets;
mod sibling_rights;
mod suspension;
mod validity;
mod version_rights;

pub(crate) use deletion_log::{RemovalCause, RemovedBlob, log_removals};
pub(crate) use file_rights::{may_read_blob, permits, reaches};
pub(crate) use invitations::Invitations;
pub(crate) use keys::{AccessKeys, own_prefixes, rights};
pub(crate) use s3_secrets::check_s3_signer;
pub(crate) use suspension::suspend_access_keys;
pub(crate) use validity::{access_key_record, check_valid};
pub(crate) use version_rights::{check_manages_versions, manages_versions};
