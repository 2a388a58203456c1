use cairn_codec::Layout;
use cairn_proto::ids::SessionId;
use cairn_proto::{Refusal, wire};

use super::{contradictions, setting_texts};
use crate::fakes::{TestCluster, refusal, settings};
use crate::metadata::blobs::{CommitContext, CommitPermissions, CommitRequest, KeyChanges, plan_commit};
use crate::server::leader_state::Settings;
use crate::state::failure::Failure;
use crate::state::keys;
use crate::store::{Command, CommitError, Epoch, Store, StoreSession};

const WORM: i32 = wire::OverwritePolicy::Worm as i32;
const REPLACE: i32 = wire::OverwritePolicy::Replace as i32;

/// Returns master settings with the given cluster settings configured.
fn configured(cluster: wire::ClusterSettings) -> Settings {
    Settings { cluster, ..settings() }
}

fn overwriting(policy: i32) -> wire::ClusterSettings {
    wire::ClusterSettings { overwrite: Some(policy), ..wire::ClusterSettings::default() }
}

fn layout(data: u32, code: u32) -> wire::ClusterSettings {
    wire::ClusterSettings { data: Some(data), code: Some(code), ..wire::ClusterSettings::default() }
}

async fn found(world: &TestCluster) -> wire::ClusterSettings {
    world.leader.cluster_settings.get().await.unwrap().settings.unwrap()
}

async fn change(
    world: &TestCluster,
    session: SessionId,
    sequence: u64,
    change: wire::ClusterSettings,
) -> Result<wire::ClusterSettings, Failure> {
    let request = wire::RequestId { client: session.0, sequence, lowest_unanswered: 1 };
    let request = wire::ChangeSettingsRequest { request: Some(request), change: Some(change), is_confirmed: false };
    world.leader.cluster_settings.change(request).await.map(|response| response.settings.unwrap())
}

async fn new_file_layout(world: &TestCluster, session: SessionId, sequence: u64) -> (u32, u32) {
    let layout = world.open(session, sequence, "new", false).await.unwrap().layout.unwrap();
    (layout.data, layout.code)
}

#[tokio::test(start_paused = true)]
async fn later_master_reports_conflicts_but_keeps_the_settings() {
    let world = TestCluster::with_settings(6, configured(overwriting(WORM))).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let other = wire::ClusterSettings { overwrite: Some(REPLACE), ..layout(2, 1) };
    let world = world.elect_with_settings(configured(other));
    world.poll_nodes().await;
    assert_eq!(refusal(world.open(session, 2, "a", false).await), Refusal::KeyExists { key: "a".to_owned() });
    assert_eq!(new_file_layout(&world, session, 3).await, (4, 2));
    let logged = world.leader.status().await.unwrap().setting_contradictions;
    let logged: Vec<_> = logged.iter().map(|logged| [&*logged.name, &logged.configured, &logged.cluster]).collect();
    assert_eq!(logged, [["layout", "2+1", "4+2"], ["overwrite", "replace", "worm"]]);
}

#[tokio::test(start_paused = true)]
async fn upgraded_cluster_initializes_settings_from_config() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let mut earlier = Command::new();
    earlier.delete(keys::SETTINGS);
    world.store.commit(Epoch(1), earlier).await.unwrap();
    let world = world.elect_with_settings(configured(wire::ClusterSettings { overwrite: Some(WORM), ..layout(2, 1) }));
    let first = found(&world).await;
    assert_eq!((first.data, first.code, first.overwrite), (Some(2), Some(1), Some(WORM)));
    assert_eq!(first.repair_grace_ms, Some(600_000), "an unconfigured setting must get its default");
    assert_eq!(first.history_ms, None, "an upgraded cluster keeps no history until that is set");
    let world = world.elect_with_settings(settings());
    assert_eq!(found(&world).await, wire::ClusterSettings { history_ms: settings().cluster.history_ms, ..first });
    assert_eq!(world.look_up("a").await.unwrap().segments[0].layout.unwrap().data, 4);
}

#[tokio::test(start_paused = true)]
async fn change_applies_to_new_writes_and_survives_an_election() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let before = world.put(session, 1, "a").await;
    let opened = world.open(session, 2, "a", false).await.unwrap();
    let late = world.written(session, 2, "a", &opened, 9000);
    let wanted = wire::ClusterSettings { overwrite: Some(WORM), repair_grace_ms: Some(1000), ..layout(2, 1) };
    let changed = change(&world, session, 3, wanted).await.unwrap();
    assert_eq!((changed.data, changed.cell_size_bytes), (Some(2), Some(4096)), "unspecified settings must not change");
    assert_eq!(refusal(world.leader.blobs.commit(late).await), Refusal::KeyExists { key: "a".to_owned() });
    assert_eq!(new_file_layout(&world, session, 4).await, (2, 1));
    let beat = wire::HeartbeatRequest { session: session.0, ..wire::HeartbeatRequest::default() };
    let beat = world.leader.heartbeat(beat).unwrap();
    assert_eq!(
        (beat.write_once, beat.default_layout.unwrap().data),
        (Some(true), 2),
        "heartbeat responses must carry the new settings"
    );
    let kept = world.look_up("a").await.unwrap();
    assert_eq!((kept.entry.unwrap().blob, kept.segments[0].layout.unwrap().data), (before.blob, 4));
    let world = world.elect_again().await;
    assert_eq!(found(&world).await, changed);
}

#[tokio::test(start_paused = true)]
async fn late_retry_of_a_change_has_no_effect() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let first = change(&world, session, 1, layout(2, 1)).await.unwrap();
    let second = change(&world, session, 2, layout(3, 2)).await.unwrap();
    assert_eq!(change(&world, session, 1, layout(2, 1)).await.unwrap(), first, "a retry must get the stored response");
    assert_eq!(found(&world).await, second);
}

#[tokio::test(start_paused = true)]
async fn overwrite_planned_before_switch_to_worm_fails_its_condition() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let opened = world.open(session, 2, "a", false).await.unwrap();
    let request = CommitRequest::try_from(world.written(session, 2, "a", &opened, 9000)).unwrap();
    let context = CommitContext {
        client: session,
        serial: 99,
        now_ms: 0,
        assigned_places: Vec::new(),
        allowed_holes: Layout::most_holes,
        origin: CommitPermissions::default(),
    };
    let mut decided = StoreSession::new(world.store.view().unwrap());
    KeyChanges::collect(&mut decided, &world.leader.context.clock, |decided, key_changes| {
        plan_commit(decided, &request, &context, key_changes)
    })
    .unwrap();
    change(&world, session, 3, overwriting(WORM)).await.unwrap();
    let committed = world.store.commit(Epoch(1), decided.into_command()).await;
    assert!(matches!(committed, Err(CommitError::ConditionFailed { .. })), "{committed:?}");
}

#[tokio::test(start_paused = true)]
async fn invalid_or_too_wide_layout_is_refused() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let before = found(&world).await;
    let refused = refusal(change(&world, session, 1, layout(6, 3)).await);
    assert!(matches!(refused, Refusal::TooFewNodes { ref needed, .. } if needed == "9"), "{refused}");
    let refused = refusal(change(&world, session, 2, layout(0, 3)).await);
    assert!(matches!(refused, Refusal::InvalidLayout { .. }), "{refused}");
    assert_eq!(found(&world).await, before);
    for node in 1..=4 {
        world.nodes.with(node, |node| node.refusing_writes = "its disk is full".to_owned());
    }
    world.poll_nodes().await;
    change(&world, session, 3, layout(2, 1)).await.expect("a layout that needs fewer nodes is always accepted");
}

#[test]
fn only_configured_settings_can_conflict() {
    let cluster = crate::state::settings_record::ClusterSettings::default().into();
    assert_eq!(contradictions(&wire::ClusterSettings::default(), &cluster), []);
    assert_eq!(contradictions(&cluster, &cluster), []);
    let odd = wire::ClusterSettings { cell_size_bytes: Some((64 << 10) + 64), ..layout(4, 2) };
    let names: Vec<_> = contradictions(&odd, &cluster).into_iter().map(|found| found.name).collect();
    assert_eq!(names, ["cell_size"]);
}

#[test]
fn settings_are_formatted_in_config_syntax() {
    let texts = setting_texts(&crate::state::settings_record::ClusterSettings::default().into());
    let wanted = [
        ("layout", "4+2"),
        ("cell_size", "64KiB"),
        ("stripe_size", "64MiB"),
        ("overwrite", "replace"),
        ("collection_grace", "30s"),
        ("repair_grace", "10m"),
    ];
    assert_eq!(texts, wanted.map(|(name, text)| (name, text.to_owned())));
}
