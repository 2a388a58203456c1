use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{ClusterId, MasterId};
use cairn_proto::transport::{Connector, DirectChannel, InvalidAddress, Liveness, channel};
use cairn_proto::wire::raft_client::RaftClient;
use cairn_proto::{BULK_MESSAGE_LIMIT_BYTES, Refusal, wire};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::Channel;

use super::super::Member;
use super::super::introduction::{Introduced, Introduction, InvalidIntroduction};

/// How long a master may take to say who it is.
const INTRODUCE_DEADLINE: Duration = Duration::from_secs(1);
/// How long name resolution, TCP and TLS may take before an introduction.
const INTRODUCE_CONNECT_DEADLINE: Duration = Duration::from_secs(3);

/// What a connection is for. Each has its own, so that no snapshot stands in the way of a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Lane {
    /// Heartbeats, votes, hand-overs, releases of the lease.
    Control,
    /// Entries of the log.
    Replication,
    /// Snapshots.
    Snapshot,
}

/// The connections to the other masters: one for each master and lane, made when first used and kept.
pub(crate) struct Peers {
    me: u64,
    disk: MasterId,
    configured: HashMap<u64, String>,
    cluster: watch::Receiver<Option<ClusterId>>,
    connector: Arc<dyn Connector>,
    channels: Mutex<HashMap<(u64, Lane), Cached>>,
    expelled: watch::Sender<Option<String>>,
    /// Room on the disks of masters, this one among them, as each has told.
    rooms: Mutex<HashMap<u64, wire::DiskRoom>>,
    /// Versions of the others' programs, as each has told.
    programs: Mutex<HashMap<u64, String>>,
    /// Masters that lack entries which they had confirmed to this one.
    lapsed: Mutex<HashSet<u64>>,
    /// Where masters are that an administrator has told of since this one started: that is newer than any configuration.
    moved: Mutex<HashMap<u64, String>>,
    /// The addresses at which masters did not answer last.
    vain: Mutex<HashMap<u64, String>>,
}

struct Cached {
    address: String,
    channel: Channel,
    /// The address tried before, and its channel. Addresses alternate after each timeout, and connecting may take longer.
    previous: Option<(String, Channel)>,
}

/// Why a master did not say who it is.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IntroduceError {
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    #[error("{}: {}", .0.code(), .0.message())]
    Status(#[from] Status),
    #[error("it answers nonsense: {0}")]
    Answer(#[from] InvalidIntroduction),
}

impl Peers {
    /// For the master `me` with the disk `disk`.
    pub(crate) fn new(
        me: u64,
        disk: MasterId,
        configured: &[Member],
        cluster: watch::Receiver<Option<ClusterId>>,
        connector: Arc<dyn Connector>,
    ) -> Self {
        let configured = configured.iter().map(|member| (member.id, member.address.clone())).collect();
        Self {
            me,
            disk,
            configured,
            cluster,
            connector,
            channels: Mutex::default(),
            expelled: watch::Sender::new(None),
            rooms: Mutex::default(),
            programs: Mutex::default(),
            lapsed: Mutex::default(),
            moved: Mutex::default(),
            vain: Mutex::default(),
        }
    }

    /// This master's disk.
    pub(super) fn disk(&self) -> MasterId {
        self.disk
    }

    /// The header of a message to `target`, if it is still the disk that the group knows under this id.
    pub(super) fn header(&self, target: u64, target_disk: MasterId) -> wire::RaftHeader {
        wire::RaftHeader {
            cluster: self.cluster.borrow().map(ClusterId::to_wire).unwrap_or_default(),
            target,
            target_disk: target_disk.to_wire(),
            sender: self.me,
            sender_disk: self.disk.to_wire(),
        }
    }

    /// Takes note of a refusal that ends this master's part in the group for ever.
    pub(super) fn note(&self, target: u64, status: &Status) {
        if let Some(Refusal::NotMember { why }) = Refusal::from_status(status) {
            let why = format!(
                "master {target} refuses this one ({why}); its id and folder cannot be used again: empty the folder and \
                 add it under a new id"
            );
            self.expelled.send_replace(Some(why));
        }
    }

    /// Takes note of how much room a master has.
    pub(super) fn note_room(&self, master: u64, room: wire::DiskRoom) {
        self.rooms.lock().insert(master, room);
    }

    /// Room on the disk of a master, where it has told.
    pub(super) fn room_of(&self, master: u64) -> Option<wire::DiskRoom> {
        self.rooms.lock().get(&master).cloned()
    }

    /// Takes note of which program a master runs.
    pub(super) fn note_program(&self, master: u64, program: String) {
        self.programs.lock().insert(master, program);
    }

    /// Version of a master's program; empty where it has not told.
    pub(super) fn program_of(&self, master: u64) -> String {
        self.programs.lock().get(&master).cloned().unwrap_or_default()
    }

    /// A master lacks entries that it had confirmed: it may forget a vote as well, and elect two leaders of one term.
    pub(super) fn note_lapse(&self, master: u64, confirmed: u64) {
        if self.lapsed.lock().insert(master) {
            tracing::error!(
                master,
                confirmed,
                "a master lacks entries that it had confirmed: its folder was put back to an older copy; remove it (`cairn master \
                 remove`), and add it on an empty folder under a new id"
            );
        }
    }

    /// Whether a master is known to lack entries that it had confirmed.
    pub(super) fn has_lapsed(&self, master: u64) -> bool {
        self.lapsed.lock().contains(&master)
    }

    /// A member of the group is at another address now.
    pub(super) fn note_move(&self, master: u64, address: &str) {
        self.moved.lock().insert(master, address.to_owned());
    }

    /// This master's cluster, as soon as it has one.
    pub(crate) async fn known_cluster(&self) -> ClusterId {
        let mut cluster = self.cluster.clone();
        let known = cluster.wait_for(Option::is_some).await.ok().and_then(|cluster| *cluster);
        match known {
            Some(cluster) => cluster,
            None => std::future::pending().await,
        }
    }

    /// Ids and addresses of the masters that this one is configured with.
    pub(super) fn configured(&self) -> impl Iterator<Item = (u64, String)> {
        self.configured.iter().map(|(id, address)| (*id, address.clone()))
    }

    /// Why this master belongs to the group no more, once it has been told.
    pub(crate) fn expelled(&self) -> watch::Receiver<Option<String>> {
        self.expelled.subscribe()
    }

    /// Asks who is at `address`.
    pub(crate) async fn introduce(&self, address: &str, own: &Introduction) -> Result<Introduced, IntroduceError> {
        let channel = DirectChannel::new(Arc::clone(&self.connector), address, Liveness::MASTERS)?;
        let connected = tokio::time::timeout(INTRODUCE_CONNECT_DEADLINE, channel.connect_unless_overtaken(Vec::new));
        let connected = connected.await.map_err(|_| Status::deadline_exceeded("no connection in time"))?;
        connected.map_err(|error| Status::from_error(error.into()))?;
        let mut client = RaftClient::new(channel);
        let request = wire::IntroduceRequest { introduction: Some(own.to_wire()) };
        let answer = tokio::time::timeout(INTRODUCE_DEADLINE, client.introduce(request)).await;
        let answer = answer.map_err(|_| Status::deadline_exceeded("no answer in time")).flatten()?;
        Ok(Introduced::from_wire(answer.into_inner())?)
    }

    /// Where a master is tried next. It may have moved: then its new address is in the log or in this master's configuration,
    /// and the other one is old.
    fn address(&self, target: u64, logged: &str) -> String {
        let (moved, vain) = (self.moved.lock().get(&target).cloned(), self.vain.lock().get(&target).cloned());
        let mut known = moved.into_iter().chain(self.configured.get(&target).cloned());
        known.find(|address| Some(address) != vain.as_ref()).unwrap_or_else(|| logged.to_owned())
    }

    /// A master did not answer on this connection.
    pub(super) fn note_vain(&self, target: u64, lane: Lane) {
        if let Some(tried) = self.channels.lock().get(&(target, lane)) {
            self.vain.lock().insert(target, tried.address.clone());
        }
    }

    /// A client on the connection for `lane`.
    pub(super) fn client(&self, target: u64, logged: &str, lane: Lane) -> Result<RaftClient, InvalidAddress> {
        let address = self.address(target, logged);
        let mut channels = self.channels.lock();
        let cached = match channels.remove(&(target, lane)) {
            Some(cached) if cached.address == address => cached,
            other => {
                let (previous, before) = other.map(|old| ((old.address, old.channel), old.previous)).unzip();
                let channel = match before.flatten() {
                    Some((tried, channel)) if tried == address => channel,
                    _ => channel(&*self.connector, &address, Liveness::MASTERS)?,
                };
                Cached { address, channel, previous }
            }
        };
        let channel = channels.entry((target, lane)).or_insert(cached).channel.clone();
        Ok(RaftClient::new(channel).message_limit(BULK_MESSAGE_LIMIT_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cairn_proto::ids::MasterId;
    use cairn_proto::transport::TcpConnector;
    use tokio::sync::watch;

    use super::super::super::Member;
    use super::{Lane, Peers};

    #[tokio::test]
    async fn a_master_that_moved_is_found_by_the_log_or_by_the_configuration() {
        let configured = Member { id: 2, name: "two".to_owned(), address: "configured:1".to_owned() };
        let (_cluster, known) = watch::channel(None);
        let peers = Peers::new(1, MasterId::generate(), &[configured], known, Arc::new(TcpConnector));
        for expected in ["configured:1", "logged:1", "configured:1"] {
            assert_eq!(peers.address(2, "logged:1"), expected);
            peers.client(2, "logged:1", Lane::Control).unwrap();
            peers.note_vain(2, Lane::Control);
        }
        assert_eq!(peers.address(3, "alone:1"), "alone:1");
    }
}
