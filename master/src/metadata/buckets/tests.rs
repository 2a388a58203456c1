use std::time::Duration;

use cairn_proto::records::Key;
use cairn_proto::wire::BucketSettingKind;
use cairn_proto::{Refusal, wire};

use crate::fakes::{KeyClient, refusal};
use crate::state::State;
use crate::state::failure::Failure;
use crate::store::Store;

const DAY: Duration = Duration::from_hours(24);

async fn due(client: &KeyClient) -> Option<wire::LifecyclePass> {
    client.world.leader.buckets.due_passes("").await.unwrap().passes.pop()
}

/// Gives the bucket `b/` lifecycle rules, and returns their pass.
async fn set_rules(client: &KeyClient) -> wire::LifecyclePass {
    let setting = Some(wire::BucketSetting::new(BucketSettingKind::Lifecycle, "rules".to_owned()));
    let request =
        wire::SetBucketSettingRequest { request: client.id(), marker: "b/".into(), setting, ..Default::default() };
    client.world.leader.buckets.set(None, &request).await.unwrap();
    due(client).await.unwrap()
}

async fn advance(client: &KeyClient, pass: &wire::LifecyclePass, expired: &[wire::ListedKey]) -> Result<(), Failure> {
    let request = wire::AdvanceLifecyclePassRequest {
        request: client.id(),
        pass: Some(pass.clone()),
        expired: expired.to_vec(),
        ..Default::default()
    };
    client.world.leader.blobs.advance_pass(&request).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn pass_spares_what_has_changed_and_obeys_only_current_rules() {
    let (client, mut expired) = (KeyClient::new(DAY).await, Vec::new());
    client.put("b/").await.unwrap();
    for key in ["b/changed", "b/empty/", "b/full/", "b/full/replaced", "b/old"] {
        expired.push(wire::ListedKey { key: key.into(), entry: Some(client.put(key).await.unwrap()) });
    }
    let (outdated, pass) = (set_rules(&client).await, set_rules(&client).await);
    let changed = Refusal::KeyChanged { key: "b/".into() };
    assert_eq!(refusal(advance(&client, &outdated, &expired).await), changed);
    client.put("b/full/replaced").await.unwrap();
    client.change([KeyClient::chmod("b/changed", 0o600)]).await;
    let pass = wire::LifecyclePass { finished_day: client.now_ms() / super::DAY_MS, ..pass };
    advance(&client, &pass, &expired).await.unwrap();
    let keys: Vec<_> = client.list(0).await.unwrap().into_keys().collect();
    assert_eq!(keys, ["b/", "b/changed", "b/full/", "b/full/replaced"]);
    // A second gateway is too late.
    assert_eq!(refusal(advance(&client, &pass, &[]).await), changed);
    assert_eq!(due(&client).await, None);
    tokio::time::advance(DAY).await;
    assert!(due(&client).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn writer_cannot_publish_by_any_commit() {
    let client = KeyClient::new(DAY).await;
    let blobs = &client.world.leader.blobs;
    let publishing = async || wire::CommitBlobRequest { publishes: true, ..client.written("b/a").await.unwrap() };
    let blob = blobs.commit(publishing().await).await.unwrap().entry.unwrap().blob;
    let published_at = client.index();
    let grant = wire::Grant { read: true, write: true, delete: true, list: true, ..Default::default() };
    let writer = blobs.clone().with_rights(Some(wire::Rights { grants: vec![grant] }));
    let precondition = Some(wire::Precondition { condition: Some(wire::precondition::Condition::Blob(blob)) });
    let recoding = wire::CommitBlobRequest { recodes: true, precondition, ..client.written("b/a").await.unwrap() };
    for request in [recoding, publishing().await] {
        assert!(matches!(refusal(writer.commit(request).await), Refusal::AccessDenied { .. }));
    }
    writer.commit(client.written("b/a").await.unwrap()).await.unwrap();
    let (view, key) = (client.world.store.view().unwrap(), Key::try_from("b/a").unwrap());
    let is_public = |index| State(view.as_ref()).is_public_at(&key, index).unwrap();
    assert_eq!([published_at, client.index()].map(is_public), [true, false]);
}
