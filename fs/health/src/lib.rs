//! The health verdict of a cluster, and the reports that show it.
//!
//! [`Health`] is the one verdict behind `cairn status`, `cairn ready`, `/readyz`, the status page and the metrics.
//! [`ClusterStatus`], [`HealStatus`] and [`QuotaLine`] are the JSON that the commands and the status page share.

#![allow(missing_docs, reason = "the crate is not part of the public API")]

mod disk;
mod heal;
mod newer_masters;
mod pools;
mod query;
mod queue;
mod quota;
mod sites;
mod status;
mod verdict;
mod warnings;

pub use disk::DiskLine;
pub use heal::{HealStatus, is_stalled, missing_nodes};
pub use newer_masters::newer_masters_text;
pub use pools::{MisplacedLine, PoolLine, pool_name};
pub use query::{confirmed_health, probed_health, settled_status, unreachable_daemons};
pub use queue::QueueLine;
pub use quota::QuotaLine;
pub use sites::EssentialDomain;
pub use status::public::PublicAccess;
pub use status::sections::{BackupLine, Event, HistoryLine, LostWritesLine, NodeSummary, SpaceLine, file_backup_text};
pub use status::versioning::{VersionCounts, VersioningLine};
pub use status::{ClusterStatus, MasterLine, NodeLine, older_state_text};
pub use verdict::{
    Health, Level, MayFail, OperatorStep, ProblemKind, Requirement, UnknownFactLine, lacks_space_for_history,
};
