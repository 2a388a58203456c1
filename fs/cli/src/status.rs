//! `cairn status` and `cairn ready`, and the health evaluation behind them.

mod health;
mod public;
mod ready;
mod report;
mod sections;
mod versioning;
mod warnings;

pub(crate) use health::{Health, Level, MayFail, ProblemKind, Requirement, lacks_space_for_history};
pub(crate) use ready::{ReadyArguments, confirmed_health};
pub(crate) use report::{ClusterStatus, MasterLine, older_state_text, status};
pub(crate) use sections::{Event, NodeSummary, SpaceLine};
