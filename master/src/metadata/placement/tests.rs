use std::collections::BTreeSet;
use std::time::Duration;

use cairn_proto::RefusalCause;
use cairn_proto::ids::{BlobId, SessionId};

use super::{Failure, KeyRules, PLACEMENT_RULES_LIMIT, Pool, Rule, State, check_beside, parse_rule, wire};
use crate::fakes::{TestCluster, inline_commit_request, refusal};

/// Parses `PREFIX POOL [only] [for]`.
fn wire_rule(text: &str) -> wire::PlacementRule {
    let words: Vec<&str> = text.split(' ').collect();
    let (only, period_ms) = (words.contains(&"only"), words.contains(&"for").into());
    wire::PlacementRule { prefix: words[0].to_owned(), pool: words[1].to_owned(), period_ms, only }
}

fn rule(text: &str) -> Rule {
    let rule = wire_rule(text);
    parse_rule(&rule.prefix, &rule).unwrap()
}

#[test]
fn contradictory_rules_are_invalid() {
    for text in ["a/ lab only for", "a/ default for", "a/ Fast", ".s3/parts/ fast"] {
        let rule = wire_rule(text);
        assert!(parse_rule(&rule.prefix, &rule).is_err(), "{text}");
    }
}

#[test]
fn no_rule_inside_one_with_only_is_weaker() {
    let rules = ["a/ fast", "a/b/ lab only", "c/d/ fast"].map(rule);
    for (text, is_allowed) in [
        ("a/b/c/ lab only", true),
        ("a/b/c/ lab", false),
        ("a/b/c/ fast only", false),
        ("a/b/ fast", true),
        ("a/ lab only", true),
        ("a/ fast only", false),
        ("c/ fast only", false),
        ("c/ lab", true),
    ] {
        assert_eq!(check_beside(&rule(text), &rules).is_ok(), is_allowed, "{text}");
    }
}

#[test]
fn rule_can_be_replaced_at_the_limit() {
    let rules: Vec<Rule> = (0..PLACEMENT_RULES_LIMIT).map(|number| rule(&format!("{number}/ fast"))).collect();
    assert_eq!(["7/ lab", "new/ lab"].map(|text| check_beside(&rule(text), &rules).is_ok()), [true, false]);
}

async fn join(world: &TestCluster, number: u8, pool: &str) -> Result<(), Failure> {
    let info = wire::NodeInfo { configured_pool: Some(pool.to_owned()), ..world.nodes.add(number) };
    world.leader.nodes.join(None, info).await.map(drop)
}

/// Returns a cluster whose nodes 7 to 9 are in the pool `lab`.
async fn cluster(rules: &[&str]) -> TestCluster {
    let world = TestCluster::new(6).await;
    for number in 7..=9 {
        join(&world, number, "lab").await.unwrap();
    }
    world.poll_nodes().await;
    for rule in rules {
        set(&world, rule).await;
    }
    world
}

async fn set(world: &TestCluster, text: &str) {
    let id = wire::RequestId { client: world.session().await.0, sequence: 1, lowest_unanswered: 1 };
    let rule = wire_rule(text);
    let request = wire::SetPlacementRuleRequest {
        request: Some(id),
        prefix: rule.prefix.clone(),
        rule: Some(rule),
        dry_run: false,
    };
    world.leader.placement.set(&request).await.unwrap();
}

/// Returns the pools of the nodes that a new file gets, with their number.
async fn placed(world: &TestCluster, key: &str) -> Result<String, Failure> {
    let mut targets = world.open(world.session().await, 1, key, false).await?.targets;
    targets.retain(|node| !node.id.is_empty());
    let pools: BTreeSet<Pool> = targets.iter().map(|node| Pool::from_wire(&node.pool).unwrap()).collect();
    Ok(format!("{} in {pools:?}", targets.len()))
}

async fn stop(world: &TestCluster, number: u8) {
    world.nodes.with(number, |node| node.up = false);
    tokio::time::advance(Duration::from_secs(3)).await;
    world.poll_nodes().await;
}

#[tokio::test(start_paused = true)]
async fn write_prefers_a_complete_segment_and_then_the_pool_of_the_longest_prefix() {
    let world = cluster(&["a/ lab", "a/b/ default", "p/ lab only"]).await;
    for (key, expected) in [("a/x", "3 in {lab}"), ("a/b/x", "6 in {default}"), ("x", "6 in {default}")] {
        assert_eq!(placed(&world, key).await.unwrap(), expected, "{key}");
    }
    stop(&world, 7).await;
    assert_eq!(placed(&world, "a/x").await.unwrap(), "6 in {default}");
    assert_eq!(placed(&world, "p/x").await.unwrap(), "2 in {lab}");
    stop(&world, 1).await;
    assert_eq!(placed(&world, "a/x").await.unwrap(), "2 in {lab}");
    stop(&world, 8).await;
    assert_eq!(placed(&world, "a/x").await.unwrap(), "5 in {default}");
    let refused = refusal(placed(&world, "p/x").await);
    assert!(refused.waits_for_late_nodes() && refused.to_string().contains("allows only pool lab"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn only_a_write_from_before_the_rule_may_commit_outside_its_pool() {
    let world = cluster(&[]).await;
    let session = world.session().await;
    let earlier = world.open(session, 1, "p/old", false).await.unwrap();
    set(&world, "p/ lab only").await;
    let later = world.open(session, 2, "elsewhere", false).await.unwrap();
    let commit = async |request| world.leader.blobs.commit(request).await;
    commit(world.written(session, 1, "p/old", &earlier, 20_000)).await.unwrap();
    let crosses = Some(RefusalCause::CrossesPlacementBorder);
    assert_eq!(refusal(commit(world.written(session, 2, "p/new", &later, 20_000)).await).specific_cause(), crosses);
    let inside = world.open(session, 3, "p/small", false).await.unwrap();
    assert!(inside.forbids_inline_data);
    let inline = inline_commit_request(session, 3, "p/small", &inside, b"name");
    assert_eq!(refusal(commit(inline).await).specific_cause(), crosses);
}

#[tokio::test(start_paused = true)]
async fn older_client_opens_nothing_that_could_leave_a_pool() {
    let world = cluster(&["a/ lab", "p/ lab only"]).await;
    for (key, further, is_allowed) in [("a/x", 0, true), ("p/x", 0, false), ("x", 1, false)] {
        let SessionId(session) = world.session().await;
        let transaction = Some(wire::TransactionId { session, sequence: 1 });
        let request = wire::OpenTransactionRequest { transaction, key: key.to_owned(), further, ..Default::default() };
        assert_eq!(world.leader.open_transaction(request.try_into().unwrap()).await.is_ok(), is_allowed, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn supplied_and_recovered_data_follows_the_rule_of_its_file() {
    let world = cluster(&["p/ lab only"]).await;
    let blob = BlobId::from_wire(&world.put(world.session().await, 1, "p/x").await.blob).unwrap();
    for key in [&format!("supplied-{blob}"), ".s3/recovered/p/x/0a/00001"] {
        assert_eq!(placed(&world, key).await.unwrap(), "3 in {lab}", "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn uniform_prefix_contains_no_other_rule_and_no_upload() {
    let world = cluster(&["a/ lab", "a/b/ default", "é/ lab"]).await;
    let view = world.leader.context.ledger.view().unwrap();
    let (state, rules) = (State(view.as_ref()), KeyRules::read(&State(view.as_ref())).unwrap());
    for (key, expected) in [
        ("x/y", Some("x")),
        ("a/x/y", Some("a/x")),
        ("a/b/c", Some("a/b/")),
        ("a/bc", Some("a/bc")),
        ("a/b", None),
        ("éa", Some("éa")),
        (".ssh/id", Some(".ss")),
        (".s3/parts/0a/", Some(".s3/parts/0a/")),
        (".s3/uploads/a/x", None),
    ] {
        assert_eq!(state.uniform_prefix(&rules, key).unwrap(), expected, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_keeps_its_first_pool_and_passes_it_to_its_replacement() {
    let world = cluster(&[]).await;
    let pool_of = async |info: wire::NodeInfo| {
        let id = cairn_proto::ids::NodeId::from_wire(&info.id).unwrap();
        world.leader.nodes.join(None, info).await.unwrap();
        world.leader.nodes.pool_of_node(id).to_string()
    };
    assert_eq!(
        pool_of(wire::NodeInfo { configured_pool: Some("other".to_owned()), ..world.nodes.info(7) }).await,
        "lab"
    );
    let id = cairn_proto::ids::NodeId::generate().to_wire();
    assert_eq!(pool_of(wire::NodeInfo { id, ..world.nodes.info(8) }).await, "lab");
    for number in 10..16 {
        join(&world, number, &format!("pool-{number}")).await.unwrap();
    }
    assert!(refusal(join(&world, 16, "ninth").await).to_string().contains("the limit of 8 pools"));
    join(&world, 17, "lab").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn rule_costs_no_command_per_write() {
    let world = cluster(&["a/ lab", "p/ lab only"]).await;
    let (session, index) = (world.session().await, || world.leader.context.ledger.view().unwrap().applied_index());
    world.put(session, 1, "first").await;
    for (sequence, key) in (2..).zip(["x", "a/x", "p/x"]) {
        let before = index();
        world.put(session, sequence, key).await;
        assert_eq!(index(), before + 1, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_full_node_of_the_default_pool_asks_the_history_for_space() {
    let world = cluster(&["p/ lab only"]).await;
    for (number, is_asked) in [(7, false), (1, true)] {
        world.nodes.with(number, |node| node.waiting_writes = 1);
        world.poll_nodes().await;
        assert_eq!(world.leader.nodes.commands().reclaim().take_request(), is_asked, "node {number}");
    }
}
