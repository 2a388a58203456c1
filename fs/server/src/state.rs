use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_client::Client;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire::{GetStatusResponse, StatusScope};
use cairn_report::Failure;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::disk::{Contents, Disk};
use crate::drives::Drives;
use crate::failure::ServerFailure;
use crate::faults::{Fault, Faults};
use crate::host::Host;
use crate::label::HostRecord;
use crate::machine::Machine;
use crate::members::hosts_in;
use crate::ownership::check_owner;

/// The state that the tasks of a running server share.
#[derive(Debug)]
pub(crate) struct ServerState {
    pub(crate) host: Host,
    pub(crate) machine: Machine,
    /// The listed disks by number, including missing ones.
    pub(crate) disks: BTreeMap<u16, Disk>,
    /// The numbers of the disks that this start has added.
    pub(crate) new_disks: Vec<u16>,
    pub(crate) drives: Drives,
    pub(crate) faults: Faults,
    pub(crate) record: watch::Sender<HostRecord>,
    pub(crate) client: Client,
    /// Notified when another host or a node starts, either of which may change the cluster's disks.
    pub(crate) started: Arc<Notify>,
    pub(crate) _greeter: AbortOnDropHandle<()>,
}

impl ServerState {
    /// Returns the disks and hosts that are refused now, and the daemons that do not start.
    pub(crate) fn faults(&self) -> Vec<Fault> {
        self.faults.all()
    }

    /// Changes the record. The labels are updated in the background.
    pub(crate) fn change_record(&self, change: impl FnOnce(&mut HostRecord)) {
        self.record.send_modify(|record| {
            change(record);
            record.version += 1;
        });
    }

    /// Adopts the hosts that the masters report in `status`.
    pub(crate) fn follow_members(&self, status: &GetStatusResponse) {
        let known = self.host.members.lock().clone();
        let members = known.after(hosts_in(status), &self.host.config.hosts);
        if members != known {
            self.host.members.lock().clone_from(&members);
            self.change_record(|record| record.members = members);
            self.client.learn_masters(self.host.master_addresses());
        }
    }

    /// Returns the disk `number` if it is mounted at its path. Initializes a marked replacement.
    pub(crate) async fn usable_disk(&self, number: u16) -> Result<&Disk, ServerFailure> {
        let unlisted = || ServerFailure::Disk(format!("disk {number} is not listed; add it to the disks"));
        let disk = self.disks.get(&number).ok_or_else(unlisted)?;
        let contents = disk.contents().await;
        let record = self.record.borrow().clone();
        let missing = |state| {
            ServerFailure::Disk(format!(
                "refusing {disk}: it {state}, so disk {number} of this host is missing; mount the disk, or mount a new \
                 one and run: cairn server replace-disk {disk}"
            ))
        };
        match contents {
            Contents::Labelled(label) => {
                check_owner(&disk.path, &label, &record)?;
                if label.number != number {
                    let why = format!("{disk} now holds disk {} instead of {number}; restart the server", label.number);
                    return Err(ServerFailure::Disk(why));
                }
            }
            Contents::Replacement => disk.initialize(record.label(number)).await?,
            Contents::Empty => return Err(missing("is empty")),
            Contents::Absent => return Err(missing("does not exist")),
            Contents::Unusable(failure) => return Err(failure),
        }
        Ok(disk)
    }

    /// Returns the cluster's status, and records the cluster's id the first time. Fails for another cluster.
    pub(crate) async fn status(&self) -> Result<GetStatusResponse, Failure> {
        let status = self.client.status_for(StatusScope::Health).await?;
        let (ours, theirs) = (self.record.borrow().cluster.clone(), cluster_id(&status)?);
        match ours {
            None => self.change_record(|record| record.cluster = Some(theirs)),
            Some(ours) if ours == theirs => {}
            Some(ours) => {
                let why =
                    format!("the disks belong to another cluster ({ours}) than the masters ({theirs}); check --hosts");
                return Err(ServerFailure::Hosts(why).into());
            }
        }
        Ok(status)
    }
}

pub(crate) fn cluster_id(status: &GetStatusResponse) -> Result<String, ServerFailure> {
    let invalid = |error| ServerFailure::Hosts(format!("the masters sent an invalid cluster id: {error}"));
    ClusterId::from_wire(&status.cluster).map(|id| id.to_string()).map_err(invalid)
}
