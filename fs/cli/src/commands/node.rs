//! `cairn node`: runs a storage node, or manages the cluster's nodes.

mod drain;
mod events;
mod list;
mod maintenance;
mod planning;
mod rebalance;
mod remove;
pub(super) mod selector;
mod set_pool;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::thread::available_parallelism;
use std::time::Duration;

use bytesize::ByteSize;
use cairn_daemon::process::{StopSignals, become_directory_owner, notify_ready, prepare_process};
use cairn_daemon::{config_file, startup_checks};
use cairn_monitoring::{HttpAccess, HttpServer};
use cairn_node::{DeviceConfig, DiskSleep};
use cairn_proto::values;
use cairn_report::{ExitStatus, Failure};
use clap::{Args, Subcommand};

use crate::connection::QueryArguments;
use crate::invocation::Invocation;
use crate::logging::LogArguments;
use crate::output::ConsoleReporter;
use drain::DrainArguments;
use events::EventsArguments;
use maintenance::{MaintenanceArguments, UndrainArguments};
use rebalance::RebalanceArguments;
use remove::RemoveArguments;
use set_pool::SetPoolArguments;

/// Arguments of `cairn node`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(after_help = "Examples:\n  \
    cairn node --config /etc/cairn/node-1.toml\n  \
    cairn node list")]
pub(crate) struct NodeArguments {
    #[command(subcommand)]
    command: Option<NodeCommand>,

    /// Configuration file
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,

    /// Serve every local user, and allow a non-loopback address, without encryption or authentication
    #[arg(long)]
    insecure: bool,

    /// Address for metrics and health checks; overrides the configuration file
    #[arg(long, value_name = "HOST:PORT", value_parser = values::listen_address)]
    http: Option<String>,

    /// Allow the unencrypted HTTP server to listen on a non-loopback address
    #[arg(long)]
    public_http: bool,

    /// Store chunks in DIR as device NAME, using at most LIMIT bytes; repeat for each device. Overrides the
    /// configuration file
    #[arg(long = "device", value_name = "NAME=DIR[:LIMIT]")]
    devices: Vec<DeviceConfig>,

    /// Permanently drop a failed device and all chunks on it; the chunks are rebuilt from other nodes
    #[arg(long = "without-device", value_name = "NAME")]
    without_devices: Vec<String>,

    /// Maximum bytes per second for repair, rebalancing and scrubbing on this node; overrides the configuration file
    #[arg(long, value_name = "SIZE", value_parser = values::bandwidth)]
    background_bandwidth: Option<ByteSize>,

    /// Leave idle disks alone, so that they can spin down. A failure then shows only at the next use or probe
    #[arg(long)]
    disk_sleep: bool,

    /// Time after which an idle disk is woken for a probe [default: 12h]
    #[arg(long, value_name = "DURATION", requires = "disk_sleep", value_parser = values::period)]
    disk_probe_interval: Option<Duration>,

    /// Suspend --disk-sleep while PATH exists; `cairn server` passes the directory of the disk's master
    #[arg(long, value_name = "PATH", requires = "disk_sleep", hide = true)]
    awake_with: Option<PathBuf>,

    #[command(flatten)]
    log: LogArguments,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// List the nodes with their state, disk usage and drain progress
    #[command(after_help = "Example:\n  cairn node list")]
    List(QueryArguments),
    /// Show a node's event history
    Events(EventsArguments),
    /// Move all chunks off a node
    Drain(DrainArguments),
    /// Return a draining node or a node in maintenance to service
    Undrain(UndrainArguments),
    /// Put a node into maintenance, so that its chunks are not rebuilt while it is down
    Maintenance(MaintenanceArguments),
    /// Drain nodes, and return them to service in another pool; `cairn node undrain` cancels that
    SetPool(SetPoolArguments),
    /// Show, stop or start the rebalancing of chunks from fuller to emptier nodes
    Rebalance(RebalanceArguments),
    /// Permanently remove a node from the cluster; chunks still on it are lost, and it can never rejoin
    Remove(RemoveArguments),
}

impl NodeArguments {
    pub(crate) fn invocation(self) -> Invocation {
        let Some(command) = self.command else {
            let config = self.config.clone().expect("clap requires --config without a subcommand");
            let subject = format!("node {}", config.display());
            // Each device has threads of its own, so the network gets half of the CPUs.
            let threads = available_parallelism().ok().and_then(|cpus| NonZeroUsize::new(cpus.get().div_ceil(2)));
            return Invocation::new(subject, self.run_daemon(config)).daemon_with_database(threads);
        };
        match command {
            NodeCommand::List(query) => Invocation::new("node list", list::run(query)),
            NodeCommand::Events(events) => Invocation::new(events.node.subject("events"), events.run()),
            NodeCommand::Drain(drain) => Invocation::new(drain.node.subject("drain"), drain.run()),
            NodeCommand::Undrain(undrain) => Invocation::new(undrain.node.subject("undrain"), undrain.run()),
            NodeCommand::Maintenance(maintenance) => {
                Invocation::new(maintenance.node.subject("maintenance"), maintenance.run())
            }
            NodeCommand::SetPool(change) => Invocation::new("node set-pool", change.run()),
            NodeCommand::Rebalance(rebalance) => Invocation::new("node rebalance", rebalance.run()),
            NodeCommand::Remove(remove) => Invocation::new(remove.node.subject("remove"), remove.run()),
        }
    }

    async fn run_daemon(self, file: PathBuf) -> Result<ExitStatus, Failure> {
        prepare_process()?;
        let mut config: cairn_node::Config = config_file::load_daemon(&file, "node")?;
        config.insecure |= self.insecure;
        config.public_http |= self.public_http;
        config.http = self.http.or(config.http);
        if !self.devices.is_empty() {
            config.devices = self.devices;
        }
        if !self.without_devices.is_empty() {
            // Root may run this one-off command, but the service's user must be able to open the files afterwards.
            become_directory_owner(&config.dir, &ConsoleReporter)?;
        }
        config.without_devices = self.without_devices;
        config.background_bandwidth = self.background_bandwidth.unwrap_or(config.background_bandwidth);
        self.log.install()?;
        let signals = StopSignals::listen()?;
        startup_checks::node(&config).await?;
        let is_public = config.public_http || config.insecure;
        let access = HttpAccess::of(config.protection()?, config.insecure);
        let http = HttpServer::start(config.http.as_deref(), is_public, access).await?;
        let probe_interval = self.disk_probe_interval.unwrap_or(DiskSleep::PROBE_INTERVAL);
        let sleep = self.disk_sleep.then_some(DiskSleep { probe_interval, unless_exists: self.awake_with });
        let node = cairn_node::RunningNode::start_with_disk_sleep(config, sleep).await.map_err(Failure::other)?;
        if let Some(http) = &http {
            http.started(node.metrics());
        }
        notify_ready();
        node.run_until(signals.first()).await.map_err(Failure::other)?;
        Ok(ExitStatus::Done)
    }
}
