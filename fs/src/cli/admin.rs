//! The cluster as a whole: its state, whether it takes writes, its settings.

mod disk_space;
mod health;
mod ready;
mod recovery;
mod settings;
mod status;

pub(crate) use health::{Health, Level, ProblemKind, Requirement};
pub(crate) use ready::ReadyArguments;
pub(crate) use settings::SettingsArguments;
pub(crate) use status::{ClusterStatus, MasterLine, OlderStateLine, status};
