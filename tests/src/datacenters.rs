//! Simulated datacenters. Each is one host, whose address all its daemons share.

pub use crate::hosts::{Hosts as Datacenters, Traffic};
