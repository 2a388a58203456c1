//! Tests of the `AppendEntries` stream between masters.

use cairn_proto::ids::MasterId;
use cairn_proto::wire::append_entries_response::Outcome;
use cairn_proto::{Refusal, wire};
use tokio::time::timeout;

use super::super::LogOptions;
use super::harness::{Cluster, LONG_LEASE, TIMEOUT};

/// Builds a request from a stale term, which has no effect on the receiver.
fn stale_request(header: wire::RaftHeader) -> wire::AppendEntriesRequest {
    let vote = wire::RaftVote { term: 0, master: header.sender, committed: true };
    wire::AppendEntriesRequest { header: Some(header), vote: Some(vote), ..wire::AppendEntriesRequest::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn append_stream_responds_until_first_refusal() {
    let cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    cluster.stable_leader().await;
    let (requests, mut answers) = cluster.stream_appends(0).await;
    for _ in 0..2 {
        requests.send(stale_request(cluster.header(1, 0))).await.unwrap();
        let response = timeout(TIMEOUT, answers.message()).await.unwrap().unwrap().unwrap();
        assert!(matches!(response.outcome, Some(Outcome::HigherVote(_))), "{response:?}");
    }
    let other = wire::RaftHeader { target_disk: MasterId::generate().to_wire(), ..cluster.header(1, 0) };
    requests.send(stale_request(other)).await.unwrap();
    // The send may fail if the refusal has already closed the stream. Either way there is no response.
    requests.send(stale_request(cluster.header(1, 0))).await.ok();
    let refused = timeout(TIMEOUT, answers.message()).await.unwrap().unwrap_err();
    assert!(matches!(Refusal::from_status(&refused), Some(Refusal::WrongDisk { .. })), "{refused}");
    let rest = timeout(TIMEOUT, answers.message()).await.unwrap();
    assert!(matches!(rest, Ok(None)), "{rest:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn append_stream_ends_on_shutdown() {
    let cluster = Cluster::start_with(1, LogOptions::default(), LONG_LEASE).await;
    cluster.stable_leader().await;
    let (requests, mut answers) = cluster.stream_appends(0).await;
    cluster.store(0).shutdown().await;
    let end =
        timeout(TIMEOUT, answers.message()).await.expect("the stream must end even though the sender keeps it open");
    assert!(matches!(end, Ok(None)), "{end:?}");
    drop(requests);
}
