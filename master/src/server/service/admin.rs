use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire::admin_server::{Admin, AdminServer};
use cairn_proto::{Refusal, wire};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use tokio::time::timeout;
use tonic::{Request, Response, Status, async_trait};

use super::sender::Sender;
use crate::server::group_status::Group;
use crate::state::State;
use crate::state::failure::Failure;
use crate::store::{AdministrationError, ChangeError, ReplicatedStore, Store};

/// Timeout for one call. The operation continues afterwards, and a retry returns its outcome.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The gRPC service for administering the group of masters.
pub(crate) struct AdminService {
    store: Arc<ReplicatedStore>,
}

impl AdminService {
    /// Creates the service for this master's store.
    pub(crate) fn new(store: Arc<ReplicatedStore>) -> Self {
        Self { store }
    }

    /// Wraps the service in its gRPC server type.
    pub(crate) fn into_server(self) -> AdminServer<Self> {
        AdminServer::new(self)
    }

    fn requires_encryption(&self) -> Result<bool, Failure> {
        Ok(State(self.store.view()?.as_ref()).requires_encryption()?)
    }

    /// Runs `work` in its own task, so that a client disconnect does not leave a membership change half done.
    async fn run<T, W>(&self, work: impl FnOnce(Arc<ReplicatedStore>) -> W) -> Result<T, Status>
    where
        T: Send + 'static,
        W: Future<Output = Result<T, AdministrationError>> + Send + 'static,
    {
        let running = cairn_proto::spawn(work(Arc::clone(&self.store)));
        match timeout(CALL_TIMEOUT, running).await {
            Ok(Ok(response)) => Ok(response.map_err(refusal)?),
            Ok(Err(panic)) => Err(Status::internal(panic.to_string())),
            Err(_) => {
                Err(Refusal::NotReady { why: "the change is still in progress; retry to get its result".to_owned() }
                    .into())
            }
        }
    }
}

#[async_trait]
impl Admin for AdminService {
    async fn list_masters(
        &self,
        _request: Request<wire::ListMastersRequest>,
    ) -> Result<Response<wire::ListMastersResponse>, Status> {
        let masters = self.store.masters();
        Ok(Response::new(wire::ListMastersResponse { masters }))
    }

    async fn add_master(
        &self,
        request: Request<wire::AddMasterRequest>,
    ) -> Result<Response<wire::AddMasterResponse>, Status> {
        let caller = Sender::of(&request);
        let address = request.into_inner().address;
        caller.log_command("add master", &address);
        let encrypted = self.requires_encryption().map_err(|error| Refusal::NotReady { why: error.to_string() })?;
        let master = self.run(|store| async move { store.add_checked_master(&address, encrypted).await }).await?;
        Ok(Response::new(wire::AddMasterResponse { master }))
    }

    async fn remove_master(
        &self,
        request: Request<wire::RemoveMasterRequest>,
    ) -> Result<Response<wire::RemoveMasterResponse>, Status> {
        let caller = Sender::of(&request);
        let master = request.into_inner().master;
        caller.log_command("remove master", master);
        self.run(move |store| async move { store.remove_master(master).await }).await?;
        Ok(Response::new(wire::RemoveMasterResponse {}))
    }

    async fn transfer_elected(
        &self,
        request: Request<wire::TransferElectedRequest>,
    ) -> Result<Response<wire::TransferElectedResponse>, Status> {
        let caller = Sender::of(&request);
        let master = request.into_inner().master;
        caller.log_command("transfer leadership", master);
        self.run(move |store| async move { store.transfer_to(master).await }).await?;
        Ok(Response::new(wire::TransferElectedResponse {}))
    }

    type BackupStream = BoxStream<'static, Result<wire::SnapshotPiece, Status>>;

    async fn backup(&self, request: Request<wire::BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        Sender::of(&request).log_command("back up", "masters");
        let from_any_master = request.get_ref().from_any_master;
        if !from_any_master {
            self.store.require_elected().map_err(refusal)?;
        }
        // Verifying a large state takes longer than the client's response timeout, so it runs inside the stream.
        let store = Arc::clone(&self.store);
        let verified = async move {
            let pieces = if from_any_master { store.copy_state().await } else { store.backup().await };
            let pieces = pieces.map_err(|error| {
                tracing::error!(%error, "a backup failed");
                Status::unavailable(error.to_string())
            })?;
            Ok::<_, Status>(pieces.map(Ok))
        };
        Ok(Response::new(stream::once(verified).try_flatten().boxed()))
    }
}

fn refusal(error: AdministrationError) -> Refusal {
    match error {
        AdministrationError::Change(ChangeError::NotLeading { leader }) => {
            Refusal::NotLeading { leader: leader.unwrap_or_default() }
        }
        AdministrationError::Change(ChangeError::Unfinished { why }) => Refusal::NotReady { why },
        AdministrationError::Change(ChangeError::Refused { why }) => Refusal::GroupRefused { why },
        AdministrationError::Backup { .. } | AdministrationError::DamagedState { .. } => {
            Refusal::NotReady { why: error.to_string() }
        }
        AdministrationError::NoMaster { .. } => Refusal::GroupRefused { why: error.to_string() },
        AdministrationError::NotElected { elected } => Refusal::NotElected { elected: elected.unwrap_or_default() },
    }
}
