//! Former versions, snapshots, quotas and recoding.

mod maintenance;
mod quotas;
mod recode;
mod refused;
mod rights;
mod space;
mod undo;
