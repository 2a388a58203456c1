//! Faults of one host of the reference cluster, or of its links. Each begins as soon as the cluster is `healthy`.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::hosts::{Hosts, LISTENING_PORTS};
use crate::soak::client::Client;
use crate::soak::cluster::{CLIENT_HOST, NODE_PORTS, SERVER_HOSTS};
use crate::soak::fault_plan::FaultKind;
use crate::soak::host_loss::HealthyFiles;
use crate::soak::testbed::Testbed;
use crate::wait;

#[derive(Debug, Clone, Copy)]
enum Partition {
    /// The host cannot connect to the other servers.
    Outgoing,
    /// The other servers cannot connect to the host.
    Incoming,
    /// The host receives packets, but all that it sends are lost.
    Mute,
    /// The host and one other server cannot reach each other.
    OnePeer,
    /// The host reaches the masters, but no node.
    NoNodes,
    /// The clients cannot reach the host's nodes.
    Clients,
}

pub(super) struct HostFault {
    /// The affected host, followed by the other servers.
    hosts: [usize; 3],
    partition: Option<Partition>,
    files: HealthyFiles,
}

impl HostFault {
    pub(super) fn prepare(testbed: &Testbed, kind: FaultKind, random: &mut StdRng) -> Self {
        let partitions: &[Partition] = match kind {
            FaultKind::OneWayPartition => &[Partition::Outgoing, Partition::Incoming, Partition::Mute],
            FaultKind::PartialPartition => &[Partition::OnePeer, Partition::NoNodes, Partition::Clients],
            _ => &[],
        };
        let (partition, mut hosts) = (partitions.choose(random).copied(), SERVER_HOSTS);
        hosts.shuffle(random);
        // The host that was just away has the fewest chunks, so its loss would prove the least.
        hosts.sort_by_key(|host| Some(*host) == testbed.last_failed_host.get());
        if partition.is_some() && random.random() {
            let elected = testbed.reference().host_of(&testbed.elected());
            hosts.sort_by_key(|host| *host != elected);
        }
        testbed.last_failed_host.set(Some(hosts[0]));
        Self { hosts, partition, files: HealthyFiles::await_healthy(testbed) }
    }

    pub(super) fn target(&self) -> String {
        let [host, peer, _] = self.hosts;
        match self.partition {
            None => format!("host-{host}"),
            Some(Partition::Outgoing) => format!("connections from host-{host}"),
            Some(Partition::Incoming) => format!("connections from servers to host-{host}"),
            Some(Partition::Mute) => format!("packets from host-{host}"),
            Some(Partition::OnePeer) => format!("between host-{host} and host-{peer}"),
            Some(Partition::NoNodes) => format!("from host-{host} to all nodes"),
            Some(Partition::Clients) => format!("from clients to the nodes of host-{host}"),
        }
    }

    pub(super) fn run(&self, testbed: &Testbed, client: &Client, kind: FaultKind, duration: Duration) {
        let (cluster, host) = (testbed.reference(), self.hosts[0]);
        if let Some(partition) = self.partition {
            self.cut(cluster.hosts(), partition);
            wait::pause(duration);
            return cluster.hosts().remove_cuts();
        }
        if kind == FaultKind::RebootHost {
            cluster.shut_down(host);
        }
        // Before a power cut, this keeps the kernel from closing the connections of the killed daemons.
        cluster.hosts().set_connected(host, false);
        let end = client.clock().now() + duration;
        if kind == FaultKind::PowerCutHost {
            cluster.cut_power(host);
        }
        self.files.read_all(testbed, client);
        wait::pause(client.clock().now().until(end));
        cluster.hosts().set_connected(host, true);
        if kind != FaultKind::LoseHost {
            cluster.boot(&[host]);
        }
    }

    fn cut(&self, network: &Hosts, partition: Partition) {
        let [host, peer, _] = self.hosts;
        let peers = self.hosts.into_iter().skip(1);
        match partition {
            Partition::Outgoing => peers.for_each(|other| network.cut_ports(host, other, LISTENING_PORTS)),
            Partition::Incoming => peers.for_each(|other| network.cut_ports(other, host, LISTENING_PORTS)),
            Partition::Mute => peers.chain([CLIENT_HOST]).for_each(|other| network.cut(host, other)),
            Partition::OnePeer => {
                network.cut(host, peer);
                network.cut(peer, host);
            }
            Partition::NoNodes => peers.chain([host]).for_each(|other| network.cut_ports(host, other, NODE_PORTS)),
            Partition::Clients => network.cut_ports(CLIENT_HOST, host, NODE_PORTS),
        }
    }
}
