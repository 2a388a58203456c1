//! Cluster-wide commands (`status`, `ready` and `settings`) and the health evaluation behind them.

mod disk_space;
mod health;
mod history_status;
mod quota;
mod ready;
mod settings;
mod snapshot;
mod status;

pub(crate) use health::{Health, Level, ProblemKind, Requirement, lacks_space_for_history};
pub(crate) use history_status::{Event, SpaceLine};
pub(crate) use quota::QuotaArguments;
pub(crate) use ready::ReadyArguments;
pub(crate) use settings::SettingsArguments;
pub(crate) use snapshot::SnapshotArguments;
pub(crate) use status::{ClusterStatus, MasterLine, OlderStateLine, status};
