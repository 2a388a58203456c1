//! The supervisor behind `cairn server`, which runs all daemons of one host of a production cluster.
//!
//! [`serve`] labels the disks, starts and restarts the daemons, moves the masters and backs up the metadata.
//! [`Installer`], [`recover`] and [`replace_disk`] are the administrative operations on the same disks.

#![allow(missing_docs, reason = "the crate is not part of the public API")]

mod agreement;
mod arrival;
mod backup_schedule;
mod backups;
mod config;
mod daemon;
mod daemon_config;
mod device;
mod disk;
mod disk_plan;
mod drives;
mod encryption;
mod failure;
mod faults;
mod file_backups;
mod foreign_hosts;
mod generation;
mod greeting;
mod host;
mod host_list;
mod host_report;
mod install;
mod joining;
mod label;
mod local_cluster;
mod machine;
mod master;
mod master_directory;
mod master_ports;
mod members;
mod membership;
mod own_address;
mod ownership;
mod pool_flag;
mod recovery;
mod relay;
mod replacement;
mod retry;
mod selection;
mod startup;
mod state;
mod status_port;
mod stray_hosts;
mod summary;
mod supervisor;
mod upkeep;

use cairn_daemon::process::StopSignals;
use cairn_report::Failure;

use daemon::Launcher;
use disk::Disk;
use host::Host;

#[doc(hidden)]
pub use backup_schedule::DEFAULT_VERIFICATION_PERIOD;
pub use config::{CONFIG_FILE, ConfigOverrides, SECURITY_DIR, ServerConfig};
pub use daemon::ServerOutput;
pub use host_list::{HostList, parse_host};
pub use install::Installer;
pub use joining::{Admission, base_port, lasting_addresses};
pub use local_cluster::LocalCluster;
pub use pool_flag::PoolFlag;
pub use recovery::{MetadataOrigin, Recovery, recover};
pub use replacement::replace_disk;

/// Runs this host's daemons until a stop signal. Must run on the main thread, with which the daemons die.
pub async fn serve(config: ServerConfig, output: ServerOutput) -> Result<(), Failure> {
    let launcher = Launcher::new(output)?;
    let mut signals = StopSignals::listen()?;
    for line in config.durations_in_words() {
        tracing::info!("{line}");
    }
    let state = tokio::select! {
        state = Box::pin(startup::start(config)) => state?,
        () = signals.next() => return Ok(()),
    };
    Box::pin(supervisor::run(&state, &launcher, signals.first())).await
}

/// Fails if a server cannot start with `config` on this host. Does not access the disks or the other hosts.
/// Returns a warning if the target of its backups cannot be checked now.
pub async fn check(config: ServerConfig) -> Result<Option<String>, Failure> {
    let host = Host::resolve_with(config, &[]).await?;
    Disk::all_of(&host.config)?;
    daemon_config::check(&host)?;
    let Some(schedule) = &host.config.backup else { return Ok(None) };
    schedule.probe().await
}
