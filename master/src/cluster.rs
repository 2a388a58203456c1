//! The elected master's view of the cluster: storage nodes, client sessions, open writes, placement and settings.

pub(crate) mod cluster_settings;
pub(crate) mod context;
pub(crate) mod encryption;
pub(crate) mod file_backups;
pub(crate) mod links;
pub(crate) mod nodes;
pub(crate) mod plan;
pub(crate) mod scheduler;
pub(crate) mod sessions;
pub(crate) mod status;
pub(crate) mod striped_locks;
pub(crate) mod transactions;
