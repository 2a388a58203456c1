use std::time::Duration;

use cairn_proto::records::Precondition;
use cairn_proto::wire;
use futures_util::future::join_all;

use crate::fakes::{FILE_BYTES, KeyClient, refusal};
use crate::state::keys;
use crate::store::{Command, CommitError, Epoch, Store};

async fn limited(prefix: &str, files: u64) -> KeyClient {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    client.set_quota(prefix, Some(wire::QuotaLimits { bytes: Some(files * FILE_BYTES), keys: None })).await;
    client.pass(Duration::ZERO).await;
    client
}

async fn usage(client: &KeyClient) -> Vec<(u64, u64)> {
    let quotas = client.world.leader.quotas.list(wire::ListQuotasRequest::default()).await.unwrap();
    quotas.iter().map(|quota| (quota.used_keys, quota.used_bytes / FILE_BYTES)).collect()
}

#[tokio::test(start_paused = true)]
async fn full_quota_refuses_growth_by_any_route_but_allows_the_rest() {
    let client = limited("a/", 2).await;
    for key in ["a/1", "a/2", "b"] {
        client.put(key).await.unwrap();
    }
    let at_index = client.index();
    assert!(refusal(client.written("a/3").await).is_quota_exceeded(), "a new file is refused when it is opened");
    client.put("a/1").await.expect("an overwrite of the same size fits");
    assert_eq!(client.change([KeyClient::rename("a/2", "a/3"), KeyClient::rename("b", "a/4")]).await, [1]);
    assert!(refusal(client.restore("a/2", at_index, Precondition::Absent).await).is_quota_exceeded());
    assert_eq!(client.change([KeyClient::delete("a/1"), KeyClient::rename("b", "a/4")]).await, [0; 0]);
    assert_eq!((usage(&client).await, client.fsck().await), (vec![(2, 2)], vec![]));
}

#[tokio::test(start_paused = true)]
async fn accepted_writes_exceed_a_quota_by_a_bounded_amount() {
    let client = limited("a/", 1).await;
    client.put("a/1").await.unwrap();
    let commit = async |key: &str| {
        let request = client.written("outside").await.unwrap();
        client
            .world
            .leader
            .blobs
            .commit(wire::CommitBlobRequest { key: key.into(), was_accepted: true, ..request })
            .await
    };
    commit("a/2").await.unwrap();
    assert_eq!(usage(&client).await, [(2, 2)]);
    let (mut others, [bytes, _]) = (Command::new(), keys::quota_counters("a/"));
    others.add(bytes, (64 << 20) - i64::try_from(FILE_BYTES).unwrap(), None);
    client.world.store.commit(Epoch(1), others).await.unwrap();
    assert!(refusal(commit("a/3").await).is_quota_exceeded());
}

#[tokio::test(start_paused = true)]
async fn concurrent_commits_cannot_exceed_a_quota() {
    let client = limited("", 3).await;
    let mut requests = Vec::new();
    for number in 0..8 {
        requests.push(client.written(&number.to_string()).await.unwrap());
    }
    let commits = join_all(requests.into_iter().map(|request| client.world.leader.blobs.commit(request))).await;
    assert_eq!(commits.iter().flatten().count(), 3);
    // A command that was planned on an earlier view fails when it is applied.
    let mut stale = Command::new();
    let [bytes, _] = keys::quota_counters("");
    stale.add(bytes, 1, Some(i64::try_from(3 * FILE_BYTES).unwrap()));
    assert!(matches!(client.world.store.commit(Epoch(1), stale).await, Err(CommitError::ConditionFailed { .. })));
}

#[tokio::test(start_paused = true)]
async fn count_includes_existing_keys_and_the_changes_since_the_quota_was_set() {
    let client = limited("a", 9).await;
    for key in ["ab1", "ab2", "ac"] {
        client.put(key).await.unwrap();
    }
    client.set_quota("ab", Some(wire::QuotaLimits { bytes: None, keys: Some(1) })).await;
    client.change([KeyClient::delete("ab1")]).await;
    client.put("ab3").await.expect("the limit applies only after the count");
    client.pass(Duration::ZERO).await;
    assert_eq!(usage(&client).await, [(3, 3), (2, 2)]);
    assert!(refusal(client.put("ab4").await).is_quota_exceeded());
    client.set_quota("ab", None).await;
    client.put("ab4").await.unwrap();
    assert_eq!((usage(&client).await, client.world.count(b"quota")), (vec![(4, 4)], 3));
}

#[tokio::test(start_paused = true)]
async fn fsck_finds_a_wrong_counter_and_setting_the_quota_corrects_it() {
    let client = limited("a", 9).await;
    client.put("a").await.unwrap();
    let (mut command, [_, counter]) = (Command::new(), keys::quota_counters("a"));
    command.add(counter, 5, None);
    client.world.store.commit(Epoch(1), command).await.unwrap();
    assert_eq!(client.fsck().await.pop().unwrap().kind(), wire::FsckProblemKind::WrongUsage);
    client.set_quota("a", Some(wire::QuotaLimits::default())).await;
    client.pass(Duration::ZERO).await;
    assert_eq!(client.fsck().await, []);
}
