use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::transport::{DirectChannel, InvalidAddress, Liveness, TcpConnector};

use super::entry::Entry;
use super::error::KvError;
use wire::kv_client::KvClient;
use wire::maintenance_client::MaintenanceClient;

/// Code generated from `bench/peers/etcd.proto`.
#[allow(missing_docs, clippy::pedantic, unreachable_pub)]
mod wire {
    tonic::include_proto!("etcdserverpb");
}

/// A client of one etcd member.
#[derive(Debug)]
pub(super) struct EtcdClient {
    keys: KvClient<DirectChannel>,
}

impl EtcdClient {
    /// Creates a client that connects on its first request.
    pub(super) fn connect(member: &str) -> Result<Self, KvError> {
        Ok(Self { keys: KvClient::new(connection(member)?) })
    }

    pub(super) async fn put(&mut self, key: &str, value: Bytes) -> Result<u64, KvError> {
        let request = wire::PutRequest { key: Bytes::copy_from_slice(key.as_bytes()), value };
        let response = self.keys.put(request).await.map_err(KvError::request_failed("put"))?.into_inner();
        let revision = response.header.map_or(0, |header| header.revision);
        u64::try_from(revision).map_err(|error| KvError::wrong("put", error.to_string()))
    }

    pub(super) async fn get(&mut self, key: &str) -> Result<Option<Entry>, KvError> {
        let request = wire::RangeRequest { key: Bytes::copy_from_slice(key.as_bytes()) };
        let response = self.keys.range(request).await.map_err(KvError::request_failed("get"))?.into_inner();
        let Some(found) = response.kvs.into_iter().next() else { return Ok(None) };
        let changes = u64::try_from(found.version).map_err(|error| KvError::wrong("get", error.to_string()))?;
        Ok(Some(Entry { value: found.value, changes: Some(changes) }))
    }
}

/// Returns whether `member` is the leader, or `None` if there is no leader or the member does not respond yet.
pub(super) async fn is_leader(member: &str) -> Result<Option<bool>, KvError> {
    let mut maintenance = MaintenanceClient::new(connection(member)?);
    let Ok(response) = maintenance.status(wire::StatusRequest {}).await else { return Ok(None) };
    let response = response.into_inner();
    let member = response.header.map_or(0, |header| header.member_id);
    Ok((response.leader != 0).then_some(response.leader == member))
}

fn connection(member: &str) -> Result<DirectChannel, KvError> {
    DirectChannel::new(Arc::new(TcpConnector), member, Liveness::STANDARD).map_err(|error: InvalidAddress| {
        KvError::Cluster { operation: "cannot connect to etcd", message: error.to_string() }
    })
}
