use bytes::Bytes;

use super::cairn_client::CairnClient;
use super::entry::Entry;
use super::error::KvError;
use super::etcd_client::EtcdClient;

/// A Cairn or etcd client with its own connection and one request in flight at a time.
#[derive(Debug)]
pub(super) enum ServiceClient {
    Cairn(CairnClient),
    Etcd(EtcdClient),
}

impl ServiceClient {
    /// Sets a value. Returns the log index or revision of the change.
    pub(super) async fn put(&mut self, key: &str, value: Bytes) -> Result<u64, KvError> {
        match self {
            Self::Cairn(client) => client.put(key, value).await,
            Self::Etcd(client) => client.put(key, value).await,
        }
    }

    /// Reads a value with linearizable consistency.
    pub(super) async fn get(&mut self, key: &str) -> Result<Option<Entry>, KvError> {
        match self {
            Self::Cairn(client) => client.get(key).await,
            Self::Etcd(client) => client.get(key).await,
        }
    }

    /// Appends to a value. Returns the log index of the change.
    pub(super) async fn append(&mut self, key: &str, suffix: Bytes) -> Result<u64, KvError> {
        match self {
            Self::Cairn(client) => client.append(key, suffix).await,
            Self::Etcd(_) => Err(KvError::wrong("append", "etcd does not support appends")),
        }
    }
}
