use std::time::Duration;

use tokio::time::Instant;

use super::{FaultRates, Lost, Network, Peer};

const CLIENT: Peer = Peer::Client(1);
const MASTERS: [Peer; 3] = [Peer::Master(1), Peer::Master(2), Peer::Master(3)];

async fn passes(network: &Network, from: Peer, to: Peer) -> bool {
    network.transmit(from, to, async {}).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn loss_and_delay_match_configured_rates() {
    const REQUESTS: u32 = 10_000;
    let network = Network::new(1);
    network.set_rates(FaultRates::UNRELIABLE);
    let (mut executed, mut succeeded) = (0, 0);
    let started = Instant::now();
    for _ in 0..REQUESTS {
        let request = network.transmit(CLIENT, MASTERS[0], async { executed += 1 });
        succeeded += u32::from(request.await.is_ok());
    }
    let mean = started.elapsed() / REQUESTS;
    assert!((8_900..9_100).contains(&executed), "{executed} executed");
    assert!((8_000..8_200).contains(&succeeded), "{succeeded} responses received");
    assert!((Duration::from_millis(12)..Duration::from_millis(15)).contains(&mean), "{mean:?}");
    let stats = network.stats();
    assert_eq!(stats.delivered, u64::from(succeeded));
    assert_eq!(stats.requests_lost, u64::from(REQUESTS - executed));
    assert_eq!(stats.responses_lost, u64::from(executed - succeeded));
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_loses_the_same_requests() {
    let losses = async |seed| {
        let network = Network::new(seed);
        network.set_rates(FaultRates::UNRELIABLE);
        let mut lost = Vec::new();
        for number in 0..100 {
            if !passes(&network, CLIENT, MASTERS[0]).await {
                lost.push(number);
            }
        }
        lost
    };
    assert_eq!(losses(7).await, losses(7).await);
    assert_ne!(losses(7).await, losses(8).await);
}

#[tokio::test(start_paused = true)]
async fn partition_separates_masters_but_not_clients() {
    let network = Network::new(1);
    network.partition(&[&[1], &[2, 3]]);
    assert!(!passes(&network, MASTERS[0], MASTERS[1]).await);
    assert!(!passes(&network, MASTERS[2], MASTERS[0]).await);
    assert!(passes(&network, MASTERS[1], MASTERS[2]).await);
    assert!(passes(&network, CLIENT, MASTERS[0]).await);
    network.partition(&[&[1, 2], &[3]]);
    assert!(passes(&network, MASTERS[0], MASTERS[1]).await);
    assert!(!passes(&network, MASTERS[1], MASTERS[2]).await);
    network.partition(&[&[1], &[3]]);
    assert!(passes(&network, MASTERS[0], MASTERS[1]).await);
    assert!(passes(&network, MASTERS[2], MASTERS[1]).await);
    assert!(!passes(&network, MASTERS[0], MASTERS[2]).await);
    network.heal();
    assert!(passes(&network, MASTERS[0], MASTERS[2]).await);
}

#[tokio::test(start_paused = true)]
async fn one_way_cut_drops_requests_and_reverse_responses() {
    let network = Network::new(1);
    network.cut(MASTERS[0], MASTERS[1]);
    let mut executed = false;
    assert_eq!(network.transmit(MASTERS[0], MASTERS[1], async { executed = true }).await, Err(Lost));
    assert!(!executed);
    // The request is delivered, but its response is dropped.
    assert_eq!(network.transmit(MASTERS[1], MASTERS[0], async { executed = true }).await, Err(Lost));
    assert!(executed);
    assert_eq!(network.stats().cut_off, 2);
}
