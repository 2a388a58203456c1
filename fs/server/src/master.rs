//! The master of one disk. It runs while the disk holds a member of the group, or is invited to add one.

use std::path::PathBuf;
use std::time::Duration;

use cairn_master::plan::{ServerDisk, master_name};
use cairn_proto::wire::{GetStatusResponse, MasterState};
use cairn_report::Failure;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::daemon::{DISK_POLL_INTERVAL, Daemon, wait_until_unmounted};
use crate::daemon_config::{self, Group, MasterSettings};
use crate::disk::Disk;
use crate::failure::ServerFailure;
use crate::faults::FaultSlot;
use crate::generation::is_superseded;
use crate::greeting::{self, Greeting};
use crate::host::Port;
use crate::master_directory::{self, Identity};
use crate::master_ports::{Claim, MasterPorts};
use crate::membership::{View, Views};
use crate::retry::ProblemLog;
use crate::state::ServerState;

/// The Raft id of the master that creates a cluster.
const FOUNDER_ID: u64 = 1;
/// Time for a removed master to exit by itself. It cannot if its disk hangs, or if all its peers have moved.
const EXIT_GRACE: Duration = Duration::from_secs(30);

/// The way in which a master starts.
#[derive(Debug, Clone, Copy)]
enum Start {
    /// It creates the cluster, as the only member.
    Found,
    /// It uses the disk's directory, which has this Raft id.
    Resume(u64),
    /// It waits with an empty directory to be added under this Raft id.
    Join(u64),
}

pub(crate) struct Master<'a> {
    state: &'a ServerState,
    views: &'a Views,
    ports: &'a MasterPorts<'a>,
    number: u16,
    /// The port of the next process, between `prepare` and `monitor`.
    claim: Mutex<Option<Claim<'a>>>,
    /// The id of the directory whose master was killed because it is no member.
    expelled: Mutex<Option<String>>,
}

impl Daemon for Master<'_> {
    const COMMAND: &'static str = "master";

    fn name(&self) -> String {
        if self.number == 1 { Self::COMMAND.to_owned() } else { format!("master-disk{}", self.number) }
    }

    fn fault(&self) -> FaultSlot<'_> {
        self.state.faults.of(self.name())
    }

    async fn prepare(&self) -> Result<PathBuf, Failure> {
        *self.claim.lock() = None;
        let mut views = self.views.subscribe();
        loop {
            // The node's supervisor reports an unusable disk.
            let Ok(disk) = self.state.usable_disk(self.number).await else {
                self.fault().clear();
                sleep(DISK_POLL_INTERVAL).await;
                continue;
            };
            if let Some(start) = Box::pin(self.choose(disk)).await? {
                return Ok(self.write_config(disk, start).await?);
            }
            self.fault().clear();
            views.changed().await.expect("the supervisor owns the sender");
        }
    }

    fn http(&self) -> String {
        let slot = self.claim.lock().as_ref().expect("`prepare` has claimed a port").slot;
        self.state.host.listen(Port::MasterHttp(slot)).to_string()
    }

    async fn was_removed(&self) -> bool {
        // After a failed read, the exit is reported with its own error.
        master_directory::is_removed(&self.state.disks[&self.number]).await == Ok(true)
    }

    async fn monitor(&self, config: PathBuf) -> Failure {
        let disk = &self.state.disks[&self.number];
        let claim = self.claim.lock().take().expect("`prepare` has claimed a port");
        let address = self.ports.address(claim.slot);
        tokio::select! {
            failure = wait_until_unmounted(disk, config) => failure,
            failure = Box::pin(self.follow_group(disk, &address)) => failure,
        }
    }
}

impl<'a> Master<'a> {
    pub(crate) fn new(state: &'a ServerState, views: &'a Views, ports: &'a MasterPorts<'a>, number: u16) -> Self {
        let (claim, expelled) = Default::default();
        Self { state, views, ports, number, claim, expelled }
    }

    fn node_name(&self) -> String {
        self.state.record.borrow().node_name(self.number)
    }

    fn member_name(&self) -> String {
        master_name(&self.state.host.name, self.number, &self.node_name()).to_owned()
    }

    /// Returns how the master starts, or `None` if the disk has no master now.
    async fn choose(&self, disk: &Disk) -> Result<Option<Start>, Failure> {
        let identity = Identity::read(disk).await?;
        if identity.as_ref().is_none_or(|it| it.cluster.is_none() && it.master == FOUNDER_ID) && self.is_founder() {
            return self.check_cluster_is_new().await.map(|()| Some(Start::Found));
        }
        if let Some(identity) = identity
            && self.keep_or_discard(disk, &identity).await?
        {
            return Ok(Some(Start::Resume(identity.master)));
        }
        let Some(view) = self.views.borrow().clone() else { return Ok(None) };
        if view.invited == Some(self.number) {
            // The directory may have lost only its identity file.
            master_directory::set_aside(disk).await?;
            let ids = view.status.masters.iter().map(|member| member.id);
            return Ok(Some(Start::Join(ids.fold(view.status.highest_master, u64::max) + 1)));
        }
        self.remove_predecessor(&view.status).await?;
        master_directory::delete_expired(disk).await?;
        Ok(None)
    }

    fn is_founder(&self) -> bool {
        let ServerState { host, disks, record, .. } = self.state;
        record.borrow().cluster.is_none()
            && host.config.hosts.all()[0] == host.name
            && disks.keys().next() == Some(&self.number)
    }

    /// Fails unless all other hosts wait for this one. The label may be older than the cluster or the list of hosts.
    async fn check_cluster_is_new(&self) -> Result<(), Failure> {
        let (peers, errors) = greeting::fetch_all(&self.state.host).await;
        let disagrees = |peer: &&Greeting| peer.cluster.is_some() || peer.hosts != self.state.host.config.hosts;
        let why = match peers.iter().find(disagrees) {
            None if errors.is_empty() => return Ok(()),
            None => format!("a new cluster needs all hosts; waiting for {}", errors.join(", ")),
            Some(peer) => format!("host {} already has a cluster or another list of hosts; check --hosts", peer.host),
        };
        Err(ServerFailure::Hosts(why).into())
    }

    /// Returns true if the stored master may be a member. Otherwise frees its directory.
    async fn keep_or_discard(&self, disk: &Disk, identity: &Identity) -> Result<bool, ServerFailure> {
        let is_expelled = self.expelled.lock().as_ref() == Some(&identity.id);
        if is_expelled || master_directory::is_removed(disk).await? || is_superseded(self.state, identity.master).await
        {
            return master_directory::set_aside(disk).await.map(|()| false);
        }
        // A new master exits if its id is taken. Without a status, the election may need this master's vote.
        if identity.cluster.is_none()
            && let Ok(status) = self.state.status().await
            && identity.find(&status.masters).is_none()
        {
            return master_directory::reset(disk).await.map(|()| false);
        }
        Ok(true)
    }

    /// Removes the member that the group expects on this disk, which has no master. Waits for the disk's node, so that
    /// the successor can be placed here.
    async fn remove_predecessor(&self, status: &GetStatusResponse) -> Result<(), Failure> {
        // Without a plan, nothing would add the successor.
        if status.plan.is_none() {
            return Ok(());
        }
        let name = self.node_name();
        let own = || status.nodes.iter().filter(|node| node.name == name).filter_map(ServerDisk::of);
        for member in status.masters.iter().filter(|member| member.state() == MasterState::Unreachable) {
            if own().any(|disk| disk.holds(member)) && own().any(|disk| disk.is_working()) {
                self.state.client.remove_master(member.id).await?;
                tracing::info!("removed master {}, whose directory was replaced", member.id);
            }
        }
        Ok(())
    }

    async fn write_config(&self, disk: &Disk, start: Start) -> Result<PathBuf, ServerFailure> {
        let host = &self.state.host;
        let layout = host.config.layout.or(self.state.record.borrow().chosen_layout);
        let (id, group, last_port) = match start {
            Start::Found => (FOUNDER_ID, Group::New(layout), None),
            Start::Resume(id) => (id, Group::Existing, master_directory::last_port(disk).await?),
            Start::Join(id) => (id, Group::Existing, None),
        };
        let claim = self.ports.claim(last_port).await?;
        let settings = MasterSettings { id, name: self.member_name(), slot: claim.slot, group };
        let config = daemon_config::master(host, &disk.root(), &settings);
        let path = disk.write_config(Self::COMMAND, config.to_string()).await?;
        *self.claim.lock() = Some(claim);
        Ok(path)
    }

    /// Keeps the running master's entry in the group current. Returns once the group has replaced the master.
    async fn follow_group(&self, disk: &Disk, address: &str) -> Failure {
        let (mut views, mut problems) = (self.views.subscribe(), ProblemLog::default());
        let (mut identity, mut replaced_since) = (None, None);
        loop {
            views.changed().await.expect("the supervisor owns the sender");
            if identity.is_none() {
                identity = Identity::read(disk).await.map_err(|failure| problems.warn(failure)).unwrap_or_default();
            }
            let (Some(view), Some(identity)) = (views.borrow_and_update().clone(), &identity) else {
                replaced_since = None;
                continue;
            };
            let members = &view.status.masters;
            // A group without a later id, or with unaccepted metadata, may itself be the outdated one.
            let is_replaced = identity.find(members).is_none()
                && members.iter().any(|it| it.id > identity.master)
                && view.status.older_state.is_none();
            replaced_since = is_replaced.then(|| replaced_since.unwrap_or_else(Instant::now));
            if replaced_since.is_some_and(|since| since.elapsed() >= EXIT_GRACE) {
                *self.expelled.lock() = Some(identity.id.clone());
                return ServerFailure::Daemon(format!("master {} is no longer a member", identity.master)).into();
            }
            if let Err(failure) = self.admit(identity, &view, address).await {
                problems.warn(format_args!("cannot add master {} to its group yet: {failure}", identity.master));
            }
        }
    }

    /// Adds an invited master to the group, or updates the name and address of a member.
    async fn admit(&self, identity: &Identity, view: &View, address: &str) -> Result<(), Failure> {
        let is_due = match identity.find(&view.status.masters) {
            Some(member) => member.address != address || member.name != self.member_name(),
            None => view.invited == Some(self.number),
        };
        if is_due {
            self.state.client.add_master(address).await?;
            tracing::info!("master {} is a member of the group at {address}", identity.master);
        }
        Ok(())
    }
}
