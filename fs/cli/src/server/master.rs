//! The host's master: its id, and its admission to the group after its disk was replaced or the cluster grew.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use cairn_disk::if_exists;
use cairn_proto::ids::MasterId;
use cairn_proto::wire::MasterStatus;
use serde::Deserialize;
use tokio::time::sleep;

use super::daemon::{Daemon, wait_until_unmounted};
use super::daemon_config::{self, Group};
use super::disk::{BACKUP_DIR, Disk, MASTER_DIR, RUN_DIR, read_identity};
use super::failure::ServerFailure;
use super::host::Port;
use super::label::MASTER_DISK;
use super::retry::ProblemLog;
use super::state::ServerState;
use crate::output::Failure;

/// Interval between attempts to add the master to its group.
const ADMISSION_INTERVAL: Duration = Duration::from_secs(1);

/// The identity file of a master's directory.
#[derive(Debug, Deserialize)]
struct Identity {
    /// The Raft id.
    master: u64,
    /// The id of the directory.
    id: String,
    /// Set once the master has received the cluster's state.
    cluster: Option<String>,
}

impl Identity {
    async fn read(disk: &Disk) -> Result<Option<Self>, ServerFailure> {
        disk.access("read", |path| read_identity(path, MASTER_DIR)).await
    }

    fn is(&self, member: &MasterStatus) -> bool {
        member.id == self.master && MasterId::from_wire(&member.disk).is_ok_and(|id| id.to_string() == self.id)
    }
}

/// The master of this host.
pub(super) struct Master<'a> {
    pub(super) state: &'a ServerState,
    /// The master's id in a new cluster.
    pub(super) initial_id: u64,
}

impl Daemon for Master<'_> {
    const COMMAND: &'static str = "master";

    fn name(&self) -> String {
        Self::COMMAND.to_owned()
    }

    async fn prepare(&self) -> Result<PathBuf, Failure> {
        let disk = self.state.usable_disk(MASTER_DISK).await?;
        let record = self.state.record.borrow().clone();
        let (id, group) = match Identity::read(disk).await? {
            Some(Identity { master, cluster: Some(_), .. }) => (master, Group::Existing),
            _ if record.cluster.is_none() => {
                (self.initial_id, Group::New(self.state.host.config.layout.or(record.chosen_layout)))
            }
            Some(identity) => (self.resume_admission(disk, &identity).await?, Group::Existing),
            None => (self.new_id(disk).await?, Group::Existing),
        };
        Ok(self.write_config(disk, id, group).await?)
    }

    async fn monitor(&self, config: PathBuf) -> Failure {
        let disk = &self.state.disks[&MASTER_DISK];
        let admission = async {
            let mut problems = ProblemLog::default();
            loop {
                sleep(ADMISSION_INTERVAL).await;
                match self.admit(disk).await {
                    Ok(true) => return std::future::pending().await,
                    Ok(false) => {}
                    Err(failure) => problems.warn(format_args!("cannot add the master to its group yet: {failure}")),
                }
            }
        };
        tokio::select! {
            failure = wait_until_unmounted(disk, config) => failure,
            never = admission => never,
        }
    }
}

impl Master<'_> {
    async fn write_config(&self, disk: &Disk, id: u64, group: Group) -> Result<PathBuf, ServerFailure> {
        let backups = self.link_backups(disk).await?;
        let config = daemon_config::master(&self.state.host, &disk.path, id, group, backups.as_deref());
        disk.write_config(Self::COMMAND, config.to_string()).await
    }

    /// Returns a backup directory on the next disk if this is the only master. The path is a symbolic link, so that
    /// the master cannot create the directory in an empty mount point.
    async fn link_backups(&self, disk: &Disk) -> Result<Option<PathBuf>, ServerFailure> {
        let is_alone = self.state.host.config.hosts.masters().len() == 1;
        let Some(next) = self.state.disks.values().nth(1).filter(|_| is_alone) else { return Ok(None) };
        let target = next.path.join(BACKUP_DIR);
        disk.access("write to", move |path| {
            let link = path.join(RUN_DIR).join(BACKUP_DIR);
            if if_exists(fs::read_link(&link))?.as_ref() != Some(&target) {
                if_exists(fs::remove_file(&link))?;
                std::os::unix::fs::symlink(target, &link)?;
            }
            Ok(Some(link))
        })
        .await
    }

    /// Returns the id for an empty directory. A master never creates a second cluster, so this needs an elected master.
    async fn new_id(&self, disk: &Disk) -> Result<u64, Failure> {
        // `cairn master restore` needs a configuration file.
        let config = self.write_config(disk, self.initial_id, Group::Existing).await?;
        let status = self.state.status().await.map_err(|failure| {
            tracing::debug!(%failure, "cannot list the masters");
            ServerFailure::Daemon(format!(
                "{disk} has no metadata, and no elected master responds; start the other hosts. If all masters are \
                 lost, stop the server and run: cairn master restore --config {} BACKUP (a single master keeps its \
                 backups in `{BACKUP_DIR}` on the second disk)",
                config.display()
            ))
        })?;
        Ok(id_above(&status.masters, 0))
    }

    /// Returns the id of a master that has started before but holds no state. Such a master exits if its id was used
    /// before, or was given to another new master first; it then starts again with a higher one.
    async fn resume_admission(&self, disk: &Disk, identity: &Identity) -> Result<u64, Failure> {
        // The election may need this master's vote.
        let Ok(status) = self.state.status().await else { return Ok(identity.master) };
        if status.masters.iter().any(|member| identity.is(member)) {
            return Ok(identity.master);
        }
        disk.access("reset the new master on", |path| fs::remove_dir_all(path.join(MASTER_DIR))).await?;
        Ok(id_above(&status.masters, identity.master))
    }

    /// Adds the running master to the group in place of its predecessor, or updates its address. Returns true once
    /// nothing remains to be done.
    async fn admit(&self, disk: &Disk) -> Result<bool, Failure> {
        let ServerState { host, client, .. } = self.state;
        let Some(identity) = Identity::read(disk).await? else { return Ok(false) };
        // `upkeep` reports an unreachable cluster.
        let Ok(status) = self.state.status().await else { return Ok(false) };
        let address = host.address(&host.name, Port::Master);
        match status.masters.iter().find(|member| identity.is(member)) {
            Some(member) if member.address == address && member.name == host.name => return Ok(true),
            Some(_) => {}
            // The master was removed, and reports that itself.
            None if identity.cluster.is_some() => return Ok(true),
            None => {
                for predecessor in status.masters.iter().filter(|member| member.address == address) {
                    client.remove_master(predecessor.id).await?;
                    tracing::info!("removed master {}, whose directory was replaced", predecessor.id);
                }
            }
        }
        client.add_master(&address).await?;
        tracing::info!("master {} is a member of the group at {address}", identity.master);
        Ok(true)
    }
}

fn id_above(members: &[MasterStatus], tried: u64) -> u64 {
    members.iter().map(|member| member.id).fold(tried, u64::max) + 1
}
