//! The Raft group. This is the only module that depends on openraft.

mod admission;
mod catch_up;
mod commit_notices;
mod convert;
mod election_timer;
mod entry_convert;
mod force_single_member;
mod full_disk;
mod group;
mod journaled_database;
mod leader_contact;
mod link_states;
mod log;
mod log_reader;
mod log_rebuild;
mod log_records;
mod log_tables;
mod log_tail;
#[cfg(test)]
mod log_tests;
mod log_writer;
mod logged_command;
mod membership;
#[cfg(test)]
mod membership_tests;
mod network;
mod partial_snapshot;
mod peer;
mod peer_gate;
mod peers;
mod propose;
mod quorum_gate;
mod rpc_convert;
mod settings;
mod snapshot;
mod snapshot_pacer;
mod snapshot_receiver;
mod snapshot_sender;
mod state_machine;
#[cfg(test)]
mod storage_tests;
mod stored_group;
mod write_timer;

pub use group::{LogSize, RaftProgress, StartError};
pub use membership::ChangeError;
pub use settings::LogLimits;
#[cfg(test)]
pub(crate) use settings::PROBE_AFTER;

pub(crate) use admission::Admission;
use convert::InvalidMessage;
pub(crate) use force_single_member::{SimulatedPeers, initialize_vote};
pub(crate) use full_disk::DiskFullRetry;
pub(crate) use group::{Group, RequestError};
pub(crate) use log::LogStore;
pub(crate) use log_rebuild::OldLog;
pub(crate) use log_tables::LogTables;
pub(crate) use logged_command::LoggedCommand;
use network::Network;
pub(crate) use partial_snapshot::PartialSnapshot;
pub(crate) use peer::Peer;
pub(crate) use peers::{IntroduceError, Peers, REPORT_LIFETIME};
pub(crate) use quorum_gate::QuorumLossGate;
pub(crate) use snapshot::SnapshotFiles;
pub(crate) use snapshot_receiver::{ReceiveError, SnapshotReceiver};
pub(crate) use snapshot_sender::{STALL_TIMEOUT, pieces};
pub(crate) use state_machine::StateMachine;
pub(crate) use stored_group::{StoredGroup, last_term_and_index};

use super::Outcome;

openraft::declare_raft_types!(
    /// The openraft type configuration.
    pub(crate) Types:
        D = LoggedCommand,
        R = Outcome,
        NodeId = u64,
        Node = Peer,
);

pub(crate) type Raft = openraft::Raft<Types, StateMachine>;
pub(crate) type Entry = openraft::type_config::alias::EntryOf<Types>;
pub(crate) type LogId = openraft::type_config::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<Types>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, Peer>;
