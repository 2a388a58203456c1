//! Slow, partitioned and misused networks.

mod datacenters;
mod dns_changes;
mod malformed_traffic;
mod slow_connections;
mod slow_links;
