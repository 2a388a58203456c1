//! The ports of this host's masters. Clients list only the first, so the server forwards it while no master has it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use cairn_master::plan::host_in;
use cairn_proto::transport::AcceptRetry;
use cairn_proto::wire::MasterState;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::daemon_config::master_admission;
use crate::failure::ServerFailure;
use crate::host::{Host, MASTER_SLOTS, Port};
use crate::membership::Views;
use crate::relay::{RelayError, relay};
use crate::retry::ProblemLog;
use crate::status_port;

/// Maximum number of forwarded connections. It also ends a loop between two servers with outdated views.
const MAX_CONNECTIONS: usize = 1024;
/// Interval between attempts to listen on a port that a killed master still holds.
const LISTEN_INTERVAL: Duration = Duration::from_millis(500);

/// Assigns the host's master ports, which are numbered as slots from 0.
pub(crate) struct MasterPorts<'a> {
    host: &'a Host,
    views: &'a Views,
    claimed: watch::Sender<BTreeSet<u16>>,
    /// Held while the server listens on the port of slot 0.
    forwarding: Mutex<()>,
}

/// Reserves a slot until it is dropped.
pub(crate) struct Claim<'a> {
    claimed: &'a watch::Sender<BTreeSet<u16>>,
    pub(crate) slot: u16,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.claimed.send_if_modified(|claimed| claimed.remove(&self.slot));
    }
}

impl<'a> MasterPorts<'a> {
    pub(crate) fn new(host: &'a Host, views: &'a Views) -> Self {
        Self { host, views, claimed: watch::Sender::default(), forwarding: Mutex::default() }
    }

    /// Claims a master's `last_port`, or else the lowest port that no process and no member of the group has.
    pub(crate) async fn claim(&self, last_port: Option<u16>) -> Result<Claim<'_>, ServerFailure> {
        let listen = |slot| self.host.listen(Port::Master(slot));
        if let Some(slot) = (0..MASTER_SLOTS).find(|slot| Some(listen(*slot).port()) == last_port)
            && let Some(claim) = self.claim_slot(slot).await
        {
            return Ok(claim);
        }
        let view = self.views.borrow().clone();
        for slot in 0..MASTER_SLOTS {
            if view.iter().flat_map(|view| &view.status.masters).all(|member| member.address != self.address(slot))
                && let Some(claim) = self.claim_slot(slot).await
                && TcpListener::bind(listen(slot)).await.is_ok()
            {
                return Ok(claim);
            }
        }
        let (first, last) = (listen(0), listen(MASTER_SLOTS - 1));
        Err(ServerFailure::Hosts(format!("no port from {first} to {last} is free; stop the programs that use them")))
    }

    async fn claim_slot(&self, slot: u16) -> Option<Claim<'_>> {
        let is_free = self.claimed.send_if_modified(|claimed| claimed.insert(slot));
        let claim = is_free.then(|| Claim { claimed: &self.claimed, slot })?;
        if slot == 0 {
            drop(self.forwarding.lock().await);
        }
        Some(claim)
    }

    pub(crate) fn address(&self, slot: u16) -> String {
        self.host.address(&self.host.name, Port::Master(slot))
    }

    /// Forwards the ports of slot 0 whenever it is free and a master is known. Never returns.
    pub(crate) async fn forward(&self) {
        loop {
            self.wait_for_targets(true).await;
            let _forwarding = self.forwarding.lock().await;
            tokio::select! {
                () = self.wait_for_targets(false) => {}
                () = self.serve() => {}
                () = self.serve_status() => {}
            }
        }
    }

    async fn wait_for_targets(&self, exist: bool) {
        let (mut claimed, mut views) = (self.claimed.subscribe(), self.views.subscribe());
        while self.targets().is_empty() == exist {
            tokio::select! {
                _ = claimed.changed() => {}
                _ = views.changed() => {}
            }
        }
    }

    /// Returns the masters to forward to, best first, or none if a master has the port itself.
    fn targets(&self) -> Vec<String> {
        let (claimed, view) = (self.claimed.borrow(), self.views.borrow());
        if claimed.contains(&0) {
            return Vec::new();
        }
        let mut members: Vec<_> = view.iter().flat_map(|view| &view.status.masters).collect();
        members.retain(|it| it.voter && it.state() == MasterState::Active && it.address != self.address(0));
        // A follower redirects the client, which then no longer depends on this server.
        members.sort_by_key(|member| (host_in(&member.address) != self.host.name, member.elected));
        let local = claimed.iter().map(|slot| self.address(*slot));
        members.iter().map(|member| member.address.clone()).chain(local).collect()
    }

    async fn serve_status(&self) {
        let address = |slot: &u16| self.host.listen(Port::MasterHttp(*slot));
        status_port::serve(listen_when_free(address(&0)).await, || self.claimed.borrow().iter().map(address).collect())
            .await;
    }

    async fn serve(&self) {
        let (address, mut problems) = (self.host.listen(Port::Master(0)), ProblemLog::default());
        let listener = listen_when_free(address).await;
        let (mut retry, mut connections) = (AcceptRetry::new("master port"), JoinSet::new());
        let admission = master_admission(self.host);
        // The view shows a master that hangs too late for a client that is already retrying.
        let mut silent = None;
        loop {
            let (client, _) = retry.accept(|| listener.accept()).await;
            while let Some(ended) = connections.try_join_next() {
                if let Ok(Err(error)) = ended {
                    tracing::debug!(%error, "a forwarded connection to a master failed");
                    if let RelayError::Silent(master) = error {
                        silent = Some(master);
                    }
                }
            }
            if connections.len() >= MAX_CONNECTIONS {
                problems.warn(format_args!("{address} has too many clients; give them the masters' own addresses"));
                continue;
            }
            let mut targets = self.targets();
            targets.sort_by_key(|target| silent.as_ref() == Some(target));
            connections.spawn(relay(client, targets, admission.clone()));
        }
    }
}

async fn listen_when_free(address: SocketAddr) -> TcpListener {
    let mut problems = ProblemLog::default();
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) => {
                let advice = cairn_proto::transport::listen_advice(&error);
                problems.warn(format_args!("cannot forward {address} to a master yet: {error}{advice}"));
            }
        }
        sleep(LISTEN_INTERVAL).await;
    }
}
