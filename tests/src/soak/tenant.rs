//! The two tenants. Each has a prefix with a quota, an access key for only that prefix, and a mount of it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::security::{Credentials, Peer, Protection};
use cairn_proto::transport::{Liveness, TcpConnector, channel};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::{LookUpRequest, look_up_request};
use tokio::time::timeout;

use super::event::Place;

/// The prefix of both tenants' prefixes.
pub(super) const TENANTS_PREFIX: &str = "tenants/";
pub(super) const QUOTA_BYTES: usize = 512 << 10;
/// Timeout for one master's response to a lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The tenant whose mount shares the faults of a place.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tenant(pub(super) Place);

impl Tenant {
    pub(super) fn name(self) -> String {
        format!("tenant-of-{}", self.0)
    }

    /// Returns the key of a path on the tenant's mount.
    pub(super) fn key(self, path: &str) -> String {
        format!("{TENANTS_PREFIX}{}/{path}", self.0)
    }

    /// Returns the file with the tenant's access key, given the administrator's file.
    pub(super) fn access_key(self, administrator: &Path) -> PathBuf {
        administrator.with_file_name(format!("{}.pem", self.name()))
    }
}

/// Returns whether the masters give a blob's inline data or read tokens to the holder of `access_key`, or `None` if no
/// master decides. The request is sent directly, because the client library has no lookup by blob id.
pub(super) fn can_look_up(masters: &str, access_key: &Path, target: look_up_request::Target) -> Option<bool> {
    let credentials = Credentials::read(access_key).expect("cannot read the access key");
    let protection = Protection::new(&credentials, false).expect("cannot use the access key");
    let connector = Protection::over(Some(&protection), Arc::new(TcpConnector), Peer::Master);
    let request = LookUpRequest { target: Some(target), reads_pages: true, ..LookUpRequest::default() };
    let send = async |address: &str| {
        let connection = channel(&*connector, address, Liveness::STANDARD).expect("the address is valid");
        let response = timeout(LOOKUP_TIMEOUT, MetadataClient::new(connection).look_up(request.clone())).await.ok()?;
        let Err(status) = response else { return Some(true) };
        match Refusal::from_status(&status)? {
            Refusal::AccessDenied { .. } | Refusal::KeyNotFound { .. } | Refusal::BlobNotFound { .. } => Some(false),
            _ => None,
        }
    };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("cannot create a Tokio runtime");
    masters.split(',').find_map(|address| runtime.block_on(send(address)))
}
