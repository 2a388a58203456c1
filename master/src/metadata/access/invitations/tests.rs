use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::InvitationToken;
use cairn_proto::wire::{AccessKey, CreateInvitationRequest, RedeemInvitationRequest};
use tokio::time::advance;

use super::{KEEP_TIME, all_records};
use crate::fakes::{KeyClient, TestCluster};
use crate::metadata::access::guess_limit::MAX_GUESSES;
use crate::state::State;
use crate::state::job::Job;

const LIFETIME_MS: u64 = 1000;

/// Creates the invitation with the proof `name`, for a person of that name.
async fn invite(world: &TestCluster, name: &str) -> AccessKey {
    let key = AccessKey { id: AccessKeyId::generate().to_wire(), name: name.to_owned(), ..AccessKey::default() };
    let request = CreateInvitationRequest {
        id: InvitationToken::id_of_proof(name.as_bytes()),
        key: Some(key.clone()),
        lifetime_ms: LIFETIME_MS,
        sealed_bundle: Bytes::from_static(b"sealed"),
    };
    world.leader.invitations.create(request).await.unwrap();
    key
}

/// Returns the bundle or the refusal. `joiner` is also the sender's address.
async fn redeem(world: &TestCluster, name: &'static str, joiner: u8) -> String {
    let request = RedeemInvitationRequest { proof: name.into(), joiner: vec![joiner; 16].into() };
    let response = world.leader.invitations.redeem(&request, Some([10, 0, 0, joiner].into())).await;
    response.map_or_else(|failure| failure.to_string(), |response| response.sealed_bundle.escape_ascii().to_string())
}

async fn keys(world: &TestCluster) -> Vec<AccessKey> {
    world.leader.access_keys.list().await.unwrap().keys
}

#[tokio::test(start_paused = true)]
async fn invitation_admits_one_joiner_whose_repetition_revives_no_key() {
    let world = TestCluster::new(0).await;
    let key = invite(&world, "eve").await;
    assert_eq!(keys(&world).await, []);
    let (first, second) = tokio::join!(redeem(&world, "eve", 1), redeem(&world, "eve", 2));
    let (winner, refusal) = if first == "sealed" { (1, second) } else { (2, first) };
    assert!(refusal.contains(&format!("already used, from 10.0.0.{winner}")), "{refusal}");

    let disabled = AccessKey { disabled: true, ..key };
    world.leader.access_keys.put(disabled.clone()).await.unwrap();
    assert_eq!(redeem(&world, "eve", winner).await, "sealed");
    assert_eq!(keys(&world).await, [disabled]);
    let refusal = world.leader.invitations.revoke(&InvitationToken::id_of_proof(b"eve")).await.unwrap_err();
    assert!(refusal.to_string().contains("cairn access-key disable"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn ended_invitation_leaves_no_key_and_no_credentials() {
    // The wall clock of this cluster follows the paused time.
    let world = KeyClient::new(Duration::ZERO).await.world;
    let mut invitations = world.leader.invitations.clone();
    let stored = || all_records(State(world.leader.context.ledger.view().unwrap().as_ref())).unwrap();
    for name in ["late", "revoked"] {
        invite(&world, name).await;
    }
    invitations.revoke(&InvitationToken::id_of_proof(b"revoked")).await.unwrap();
    assert!(redeem(&world, "revoked", 1).await.contains("was revoked"));
    advance(Duration::from_millis(LIFETIME_MS)).await;
    assert!(redeem(&world, "late", 1).await.contains("expired at"));
    invitations.work().await.unwrap();
    assert_eq!(stored().iter().map(|record| record.sealed_bundle.len()).collect::<Vec<_>>(), [0, 0]);
    advance(KEEP_TIME).await;
    invitations.work().await.unwrap();
    assert_eq!((stored(), keys(&world).await), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn guessing_blocks_only_its_address_for_a_minute() {
    let world = TestCluster::new(0).await;
    invite(&world, "eve").await;
    for _ in 0..MAX_GUESSES {
        assert!(redeem(&world, "guess", 1).await.contains("does not know the token"));
    }
    assert!(redeem(&world, "eve", 1).await.contains("too many unknown tokens"));
    assert_eq!(redeem(&world, "eve", 2).await, "sealed");
    advance(Duration::from_mins(1)).await;
    assert!(redeem(&world, "guess", 1).await.contains("does not know the token"));
}
