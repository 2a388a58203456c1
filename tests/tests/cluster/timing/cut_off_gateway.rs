//! Goal: a gateway without an elected master responds soon enough for a load balancer to use another one.

use std::time::{Duration, Instant};

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, http, wait};

use crate::s3_daemon::Signer;

#[test]
fn requests_wait_for_an_election_but_not_for_an_outage() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3).s3());
    let (signer, endpoint) = (Signer::of_cluster(&cluster), &cluster.s3_environment()["AWS_ENDPOINT_URL"]);
    cluster.kill(&cluster.elected());
    assert_eq!(signer.list_buckets(endpoint, &[]), 200);

    // One master still responds, as on a host that is cut off.
    let elected = cluster.elected();
    cluster.freeze(&elected);
    assert_eq!(signer.list_buckets(endpoint, &["--max-time", "14"]), 503);
    assert_eq!(signer.list_buckets(endpoint, &["--max-time", "2"]), 503);
    let started = Instant::now();
    assert_eq!(http::get(endpoint.trim_start_matches("http://"), "/bucket/public").unwrap().status, 503);
    assert!(started.elapsed() < Duration::from_secs(2));

    cluster.thaw(&elected);
    wait::until_true("the gateway serves again", COMMAND_DEADLINE, || signer.list_buckets(endpoint, &[]) == 200);
}
