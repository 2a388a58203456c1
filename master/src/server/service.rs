//! The gRPC services of a master. Each handler validates its request, calls a manager, and maps errors to gRPC
//! statuses.

mod access;
mod admin;
mod backups;
mod batches;
mod buckets;
mod client_admin;
mod connectivity;
mod directories;
mod history;
mod invitations;
mod kv;
mod locks;
mod lookups;
mod metadata;
mod node_admin;
mod object_versions;
mod placement;
mod plain_handlers;
mod queues;
mod quotas;
mod recoding;
mod registry;
mod request_gate;
mod reservations;
mod sender;
mod servers;
mod settings;
mod state_check;

use std::sync::Arc;

use cairn_proto::transport::{Services, StateCheck};
use cairn_proto::wire;
use tonic::{Response, Status};

use super::config::MemoryBudget;
use super::group_status::Group;
use super::leadership::Leadership;
pub(crate) use admin::AdminService;
pub(crate) use connectivity::ConnectivityService;
use plain_handlers::plain_handlers;
use request_gate::RequestGate;

/// Maximum size of a message about invitations, which peers without credentials can send.
const INVITATION_LIMIT_BYTES: usize = 1 << 20;

type RpcResult<T> = Result<Response<T>, Status>;

/// Implements the gRPC services of the elected master, one in each module.
struct LeaderService {
    gate: RequestGate,
    group: Arc<dyn Group>,
}

/// Returns the gRPC services of the elected master. Each has its own gate, and so its own share of `memory`.
pub(crate) fn services(leadership: &Arc<Leadership>, group: Arc<dyn Group>, memory: MemoryBudget) -> Services {
    let gate = RequestGate::new(Arc::clone(leadership), memory.changes_bytes());
    let service = move || LeaderService { gate: gate.for_another_service(), group: Arc::clone(&group) };
    Services::default()
        .with_state_check(Arc::clone(leadership) as Arc<dyn StateCheck>)
        .with(wire::metadata_server::MetadataServer::new(service()))
        .with(wire::registry_server::RegistryServer::new(service()))
        .with(wire::node_admin_server::NodeAdminServer::new(service()))
        .with(wire::client_admin_server::ClientAdminServer::new(service()))
        .with(wire::backups_server::BackupsServer::new(service()))
        .with(wire::servers_server::ServersServer::new(service()))
        .with(wire::directories_server::DirectoriesServer::new(service()))
        .with(wire::history_server::HistoryServer::new(service()))
        .with(wire::batches_server::BatchesServer::new(service()))
        .with(wire::buckets_server::BucketsServer::new(service()))
        .with(wire::object_versions_server::ObjectVersionsServer::new(service()))
        .with(wire::recoding_server::RecodingServer::new(service()))
        .with(wire::queues_server::QueuesServer::new(service()))
        .with(wire::quotas_server::QuotasServer::new(service()))
        .with(wire::placement_server::PlacementServer::new(service()))
        .with(wire::reservations_server::ReservationsServer::new(service()))
        .with(wire::locks_server::LocksServer::new(service()))
        .with(wire::key_value_server::KeyValueServer::new(service()))
        .with(wire::settings_server::SettingsServer::new(service()))
        .with(wire::invitations_server::InvitationsServer::new(service()).message_limit(INVITATION_LIMIT_BYTES))
        .with(wire::access_server::AccessServer::new(service()))
}
