use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{ClusterId, MasterId};
use cairn_proto::transport::{
    Connector, DirectChannel, InvalidAddress, Liveness, RESPONSE_TIMEOUT, RecentDelay, channel, round_trips,
};
use cairn_proto::wire::raft_client::RaftClient;
use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::super::Member;
use super::super::disk::damage::Damage;
use super::super::introduction::{Introduction, InvalidIntroduction, PeerResponse};
use super::catch_up::CatchUps;
use super::link_states::{LinkStates, TrafficClass};
use super::peer_gate::{NOT_COMPARED, PeerGate};

/// Timeout of the `Introduce` RPC.
const INTRODUCE_DEADLINE: Duration = RESPONSE_TIMEOUT;
/// Timeout for name resolution and the TCP and TLS handshakes before an `Introduce` RPC.
const INTRODUCE_CONNECT_DEADLINE: Duration = round_trips(3);
/// Minimum age at which a connection to the wrong daemon is replaced.
const REDIAL_INTERVAL: Duration = Duration::from_secs(1);

/// Age at which a master's report of its disk space is out of date.
pub(crate) const REPORT_LIFETIME: Duration = Duration::from_secs(30);

/// Connections to the other masters, and their reported status. One connection per master and [`TrafficClass`] is
/// opened on first use and cached.
pub(crate) struct Peers {
    me: u64,
    disk: MasterId,
    configured: HashMap<u64, String>,
    cluster: watch::Receiver<Option<ClusterId>>,
    connector: Arc<dyn Connector>,
    channels: Mutex<HashMap<(u64, TrafficClass), Cached>>,
    pub(crate) gate: PeerGate,
    /// Last reported disk space of each master, including this one.
    disk_space: Mutex<HashMap<u64, wire::DiskRoom>>,
    /// Time of each master's last report. For this master, it is the time of the last measurement.
    reported_at: Mutex<HashMap<u64, Instant>>,
    /// Last reported software version of each peer.
    versions: Mutex<HashMap<u64, String>>,
    state_formats: Mutex<HashMap<u64, u32>>,
    /// Last reported encryption of each master, including this one.
    encryption: Mutex<HashMap<u64, wire::Encryption>>,
    /// Masters that have lost entries which they had acknowledged.
    lapsed: Mutex<HashSet<u64>>,
    /// Peers whose last heartbeat response reported damage.
    damaged: Mutex<HashSet<u64>>,
    pub(super) own_damage: Arc<Damage>,
    /// Addresses that were announced or found since startup. They take precedence over the configuration.
    moved: Mutex<HashMap<u64, String>>,
    /// The address at which each master last failed to respond.
    failed_addresses: Mutex<HashMap<u64, String>>,
    call_failed: Notify,
    links: Mutex<LinkStates>,
    /// The round trip to the most distant master that responds.
    delay: Mutex<RecentDelay>,
    /// The latest round trip to each master.
    round_trips: Mutex<HashMap<u64, watch::Sender<Duration>>>,
    pub(super) catch_ups: CatchUps,
}

struct Cached {
    current: Connection,
    /// The previous address and its channel. Kept because addresses alternate after each timeout, and connecting may
    /// take longer than that.
    previous: Option<Connection>,
}

struct Connection {
    address: String,
    channel: Channel,
    created_at: Instant,
    /// Whether another daemon has responded on this connection.
    is_misdirected: bool,
    /// Whether a call has succeeded on this connection.
    has_worked: bool,
}

impl Connection {
    fn is_usable_for(&self, address: &str) -> bool {
        self.address == address && (!self.is_misdirected || self.created_at.elapsed() < REDIAL_INTERVAL)
    }
}

/// Error from an `Introduce` RPC.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IntroduceError {
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    #[error("{}: {}", .0.code(), .0.message())]
    Status(#[from] Status),
    #[error("invalid response: {0}")]
    Response(#[from] InvalidIntroduction),
}

impl Peers {
    /// Creates the connection cache for the master with Raft id `me` and disk id `disk`.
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
            gate: PeerGate::default(),
            disk_space: Mutex::default(),
            reported_at: Mutex::default(),
            versions: Mutex::default(),
            state_formats: Mutex::default(),
            encryption: Mutex::default(),
            lapsed: Mutex::default(),
            damaged: Mutex::default(),
            own_damage: Arc::default(),
            moved: Mutex::default(),
            failed_addresses: Mutex::default(),
            call_failed: Notify::new(),
            links: Mutex::default(),
            delay: Mutex::default(),
            round_trips: Mutex::default(),
            catch_ups: CatchUps::default(),
        }
    }

    /// Sets the finding of damage that this master reports.
    pub(crate) fn with_damage(self, own_damage: Arc<Damage>) -> Self {
        Self { own_damage, ..self }
    }

    /// Records whether a peer reports damage.
    pub(super) fn record_damage(&self, master: u64, is_damaged: bool) {
        let mut damaged = self.damaged.lock();
        if is_damaged {
            damaged.insert(master);
        } else {
            damaged.remove(&master);
        }
    }

    pub(super) fn has_reported_damage(&self, master: u64) -> bool {
        self.damaged.lock().contains(&master)
    }

    /// Returns this master's disk id.
    pub(super) fn disk(&self) -> MasterId {
        self.disk
    }

    /// Builds the RPC header for `target`. The receiver refuses the RPC unless its disk id is `target_disk`.
    pub(super) fn header(&self, target: u64, target_disk: MasterId) -> wire::RaftHeader {
        wire::RaftHeader {
            cluster: self.cluster.borrow().map(ClusterId::to_wire).unwrap_or_default(),
            target,
            target_disk: target_disk.to_wire(),
            sender: self.me,
            sender_disk: self.disk.to_wire(),
        }
    }

    /// Acts on an RPC error. The fence verifies a `NotMember` refusal, which an older copy would send too. A connection
    /// on which another daemon responds is replaced, which resolves its host name again.
    pub(super) fn check_refusal(&self, target: u64, class: TrafficClass, status: &Status) {
        if is_misdirected(status)
            && let Some(cached) = self.channels.lock().get_mut(&(target, class))
        {
            cached.current.is_misdirected = true;
        }
        match Refusal::from_status(status) {
            Some(Refusal::NotMember { .. }) => self.gate.request_round(),
            Some(Refusal::NotReady { why }) if why == NOT_COMPARED => self.gate.request_round(),
            _ => {}
        }
    }

    /// Records a master's reported disk space.
    pub(super) fn record_disk_space(&self, master: u64, room: wire::DiskRoom) {
        self.disk_space.lock().insert(master, room);
        self.reported_at.lock().insert(master, Instant::now());
    }

    /// Returns the time since a master's last report, or `None` before its first.
    pub(crate) fn report_age(&self, master: u64) -> Option<Duration> {
        self.reported_at.lock().get(&master).map(Instant::elapsed)
    }

    /// Returns a master's last reported disk space.
    pub(super) fn disk_space_of(&self, master: u64) -> Option<wire::DiskRoom> {
        self.disk_space.lock().get(&master).cloned()
    }

    /// Records a master's reported software version.
    pub(super) fn record_version(&self, master: u64, program: String) {
        self.versions.lock().insert(master, program);
    }

    /// Returns a master's software version, or an empty string if it has not reported one.
    pub(super) fn version_of(&self, master: u64) -> String {
        self.versions.lock().get(&master).cloned().unwrap_or_default()
    }

    pub(crate) fn record_encryption(&self, master: u64, encryption: wire::Encryption) {
        self.encryption.lock().insert(master, encryption);
    }

    pub(crate) fn encryption_of(&self, master: u64) -> wire::Encryption {
        self.encryption.lock().get(&master).copied().unwrap_or_default()
    }

    /// Records the newest state format that a master supports.
    pub(super) fn record_state_format(&self, master: u64, format: u32) {
        self.state_formats.lock().insert(master, format);
    }

    /// Returns the state format that a master last reported.
    pub(super) fn state_format_of(&self, master: u64) -> Option<u32> {
        self.state_formats.lock().get(&master).copied()
    }

    /// Records and logs that a master has lost acknowledged entries. It may also have lost its vote, which could allow
    /// two leaders in one term.
    pub(super) fn record_log_rollback(&self, master: u64, confirmed: u64) {
        if self.lapsed.lock().insert(master) {
            tracing::error!(
                master,
                confirmed,
                "a master has lost log entries that it had acknowledged, so its directory was rolled back to \
                 an older copy; remove it (`cairn master remove`) and add it with an empty directory and a \
                 new id"
            );
        }
    }

    /// Returns true if a master is known to have lost acknowledged entries.
    pub(super) fn has_rolled_back(&self, master: u64) -> bool {
        self.lapsed.lock().contains(&master)
    }

    /// Records a member's new address.
    pub(crate) fn record_new_address(&self, master: u64, address: &str) {
        if self.moved.lock().insert(master, address.to_owned()).as_deref() != Some(address) {
            tracing::info!(master, address, "a master has a new address");
        }
    }

    /// Records that a member runs at its address in the log, which supersedes an earlier move.
    pub(crate) fn confirm_address(&self, master: u64, address: &str) {
        self.moved.lock().entry(master).and_modify(|moved| address.clone_into(moved));
    }

    /// Waits until this master has a cluster id, and returns it.
    pub(crate) async fn known_cluster(&self) -> ClusterId {
        let mut cluster = self.cluster.clone();
        let known = cluster.wait_for(Option::is_some).await.ok().and_then(|cluster| *cluster);
        match known {
            Some(cluster) => cluster,
            None => std::future::pending().await,
        }
    }

    /// Returns the ids and addresses of the configured members.
    pub(super) fn configured(&self) -> impl Iterator<Item = (u64, String)> {
        self.configured.iter().map(|(id, address)| (*id, address.clone()))
    }

    /// Returns the addresses of members that are configured or were found, and may differ from those in the log.
    pub(crate) fn other_addresses(&self) -> Vec<String> {
        self.moved.lock().values().chain(self.configured.values()).cloned().collect()
    }

    /// Exchanges identities with the master at `address`.
    pub(crate) async fn introduce(&self, address: &str, own: &Introduction) -> Result<PeerResponse, IntroduceError> {
        Self::introduce_over(self.dial(address)?, own).await
    }

    /// Returns a new channel for introductions, which connects at its first use.
    pub(crate) fn dial(&self, address: &str) -> Result<DirectChannel, InvalidAddress> {
        DirectChannel::new(Arc::clone(&self.connector), address, Liveness::STANDARD)
    }

    /// Exchanges identities with the master that `channel` leads to.
    pub(crate) async fn introduce_over(
        channel: DirectChannel,
        own: &Introduction,
    ) -> Result<PeerResponse, IntroduceError> {
        let connected = tokio::time::timeout(INTRODUCE_CONNECT_DEADLINE, channel.race_connect(Vec::new));
        let connected = connected.await.map_err(|_| Status::deadline_exceeded("timed out connecting"))?;
        connected.map_err(|error| Status::from_error(error.into()))?;
        let mut client = RaftClient::new(channel);
        let request = wire::IntroduceRequest { introduction: Some(own.to_wire()) };
        let response = tokio::time::timeout(INTRODUCE_DEADLINE, client.introduce(request)).await;
        let response = response.map_err(|_| Status::deadline_exceeded("timed out waiting for a response")).flatten()?;
        Ok(PeerResponse::from_wire(response.into_inner())?)
    }

    /// Returns the address to try next. After a move, either the log or the configuration may be stale, so the
    /// addresses alternate on failure. A master without configured members searches for the right one instead.
    pub(super) fn address(&self, target: u64, logged: &str) -> String {
        let (moved, failed_addresses) =
            (self.moved.lock().get(&target).cloned(), self.failed_addresses.lock().get(&target).cloned());
        if self.configured.is_empty() {
            return moved.unwrap_or_else(|| logged.to_owned());
        }
        let mut known = moved.into_iter().chain(self.configured.get(&target).cloned());
        known.find(|address| Some(address) != failed_addresses.as_ref()).unwrap_or_else(|| logged.to_owned())
    }

    /// Records the duration of a small call to `target`.
    pub(super) fn record_round_trip(&self, target: u64, time: Duration) {
        self.delay.lock().record(time, Instant::now());
        self.round_trips.lock().entry(target).or_default().send_replace(time);
    }

    /// Subscribes to the durations of the small calls to `target`.
    pub(super) fn round_trips_to(&self, target: u64) -> watch::Receiver<Duration> {
        self.round_trips.lock().entry(target).or_default().subscribe()
    }

    /// Returns the timeout for a wait on other masters that is limited to `timeout` on a fast network.
    pub(crate) fn extend_timeout(&self, timeout: Duration) -> Duration {
        self.delay.lock().extend(timeout)
    }

    /// Records that `target` did not respond at `address`. Logs a lasting failure once.
    pub(super) fn record_failure(&self, target: u64, address: &str, class: TrafficClass, error: &dyn Display) {
        if self.links.lock().record_failure(target, class, Instant::now()) {
            tracing::warn!(master = target, address, traffic = ?class, %error, "calls to a master fail; retrying");
        }
        self.failed_addresses.lock().insert(target, address.to_owned());
        self.call_failed.notify_one();
    }

    /// Drops a connection for entries or snapshots after a timeout, because its pings would take minutes to fail. One
    /// that has never worked may still be connecting.
    pub(super) fn drop_stalled_connection(&self, target: u64, class: TrafficClass) {
        let mut channels = self.channels.lock();
        if class != TrafficClass::Control && channels.get(&(target, class)).is_some_and(|it| it.current.has_worked) {
            channels.remove(&(target, class));
        }
    }

    /// Waits until a call has failed since this function last returned.
    pub(crate) async fn wait_for_failure(&self) {
        self.call_failed.notified().await;
    }

    /// Records that `target` responded. Logs the end of a failure.
    pub(super) fn record_success(&self, target: u64, class: TrafficClass) {
        if let Some(cached) = self.channels.lock().get_mut(&(target, class)) {
            cached.current.has_worked = true;
        }
        if self.links.lock().record_success(target, class) {
            tracing::info!(master = target, traffic = ?class, "calls to a master succeed again");
        }
    }

    /// Returns a client on the cached connection to `target` for `class`.
    pub(super) fn client(&self, target: u64, logged: &str, class: TrafficClass) -> Result<RaftClient, InvalidAddress> {
        Ok(RaftClient::new(self.channel(target, logged, class)?).message_limit(crate::store::RAFT_MESSAGE_LIMIT_BYTES))
    }

    /// Returns the connection to `member` for small requests.
    pub(crate) fn control_channel(&self, member: &Member) -> Result<Channel, InvalidAddress> {
        self.channel(member.id, &member.address, TrafficClass::Control)
    }

    fn channel(&self, target: u64, logged: &str, class: TrafficClass) -> Result<Channel, InvalidAddress> {
        let address = self.address(target, logged);
        let mut channels = self.channels.lock();
        let cached = match channels.remove(&(target, class)) {
            Some(cached) if cached.current.is_usable_for(&address) => cached,
            other => {
                let (previous, before) = other.map(|old| (old.current, old.previous)).unzip();
                let current = match before.flatten() {
                    Some(before) if before.is_usable_for(&address) => before,
                    _ => self.connect(address, class)?,
                };
                Cached { previous: previous.filter(|previous| previous.address != current.address), current }
            }
        };
        Ok(channels.entry((target, class)).or_insert(cached).current.channel.clone())
    }

    fn connect(&self, address: String, class: TrafficClass) -> Result<Connection, InvalidAddress> {
        let liveness = if class == TrafficClass::Control { Liveness::MASTERS } else { Liveness::TRANSFERS };
        let channel = channel(&*self.connector, &address, liveness)?;
        Ok(Connection { address, channel, created_at: Instant::now(), is_misdirected: false, has_worked: false })
    }
}

/// Returns true if `status` comes from a node, or from a master with another id, disk or cluster than the addressed one.
fn is_misdirected(status: &Status) -> bool {
    status.code() == Code::Unimplemented
        || matches!(
            Refusal::from_status(status),
            Some(Refusal::InvalidRequest { .. } | Refusal::WrongDisk { .. } | Refusal::ForeignCluster { .. })
        )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cairn_proto::ids::MasterId;
    use cairn_proto::transport::TcpConnector;
    use tokio::sync::watch;

    use super::super::super::Member;
    use super::{Peers, TrafficClass};

    #[tokio::test]
    async fn address_alternates_between_configuration_and_log() {
        let configured = Member { id: 2, name: "two".to_owned(), address: "configured:1".to_owned() };
        let (_cluster, known) = watch::channel(None);
        let peers = Peers::new(1, MasterId::generate(), &[configured], known, Arc::new(TcpConnector));
        for expected in ["configured:1", "logged:1", "configured:1"] {
            assert_eq!(peers.address(2, "logged:1"), expected);
            peers.record_failure(2, expected, TrafficClass::Control, &"refused");
        }
        assert_eq!(peers.address(3, "alone:1"), "alone:1");
    }
}
