//! `cairn status` and `cairn ready`. The verdict and the report come from `cairn_health`.

mod pools;
mod queues;
mod ready;
mod report;

pub(crate) use ready::ReadyArguments;
pub(crate) use report::status;
