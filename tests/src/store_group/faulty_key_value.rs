use std::sync::Arc;

use cairn_master::keys;
use cairn_master::store::{Command, LeaderStatus, ReplicatedStore, Store};
use cairn_proto::records::Key;
use cairn_proto::wire::key_value_server::KeyValue;
use cairn_proto::{Refusal, wire};
use tokio::time::Instant;
use tonic::{Request, Response, Status, async_trait};

/// A deliberately broken key-value service. Gets read the local state even if this master is not elected, and retried
/// writes are not deduplicated.
pub(super) struct FaultyKeyValue {
    store: Arc<ReplicatedStore>,
}

type RpcResult<T> = Result<Response<T>, Status>;

impl FaultyKeyValue {
    pub(super) fn new(store: Arc<ReplicatedStore>) -> Self {
        Self { store }
    }

    async fn commit(&self, command: Command) -> Result<u64, Refusal> {
        let leader_status = self.store.leader_status().borrow().clone();
        let Some(epoch) = leader_status.epoch_at(Instant::now()) else {
            let elected = match leader_status {
                LeaderStatus::Following { elected } => elected.unwrap_or_default(),
                LeaderStatus::Elected { .. } => String::new(),
            };
            return Err(Refusal::NotElected { elected });
        };
        let committed = self.store.commit(epoch, command).await;
        committed.map(|committed| committed.index).map_err(|error| Refusal::NotReady { why: error.to_string() })
    }
}

fn parse_key(key: String) -> Result<Key, Refusal> {
    Key::try_from(key).map_err(|error| Refusal::InvalidKey { why: error.to_string() })
}

#[async_trait]
impl KeyValue for FaultyKeyValue {
    async fn get(&self, request: Request<wire::GetValueRequest>) -> RpcResult<wire::GetValueResponse> {
        let key = parse_key(request.into_inner().key)?;
        let unreadable = |error: cairn_master::store::ReadError| Status::internal(error.to_string());
        let view = self.store.view().map_err(unreadable)?;
        let value = view.get(&keys::value(&key)).map_err(unreadable)?.map(|found| found.value);
        Ok(Response::new(wire::GetValueResponse { value, applied_index: view.applied_index() }))
    }

    async fn list(&self, _: Request<wire::ListValuesRequest>) -> RpcResult<wire::ListValuesResponse> {
        Err(Status::unimplemented("the faulty test service does not support listing"))
    }

    async fn put(&self, request: Request<wire::PutValueRequest>) -> RpcResult<wire::PutValueResponse> {
        let request = request.into_inner();
        let mut command = Command::new();
        command.put(keys::value(&parse_key(request.key)?), request.value);
        Ok(Response::new(wire::PutValueResponse { applied_index: self.commit(command).await? }))
    }

    async fn append(&self, request: Request<wire::AppendValueRequest>) -> RpcResult<wire::AppendValueResponse> {
        let request = request.into_inner();
        let mut command = Command::new();
        command.append(keys::value(&parse_key(request.key)?), request.suffix);
        Ok(Response::new(wire::AppendValueResponse { applied_index: self.commit(command).await? }))
    }
}
