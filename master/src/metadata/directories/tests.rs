//! Tests of the directory calls, on a master with the store in memory.

mod batches;
mod changes;
mod large;
mod listing;

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::security::Requester;
use cairn_proto::wire::{self, DirectoryOutcome};

use crate::fakes::KeyClient;
use crate::state::failure::Failure;
use crate::state::ledger::Ledger;
use crate::store::{LeaderStatus, Store};

const DAY: Duration = Duration::from_hours(24);

/// Starts a cluster with the given history period and empty files.
async fn with_keys(period: Duration, keys: &[&str]) -> KeyClient {
    let client = KeyClient::new(period).await;
    for key in keys {
        create(&client, key).await;
    }
    client
}

/// Returns a ledger on the master's store that does not share the master's queue.
fn ledger(client: &KeyClient) -> Ledger {
    let LeaderStatus::Elected { epoch, .. } = *client.world.store.leader_status().borrow() else {
        panic!("not elected")
    };
    Ledger::new(Arc::clone(&client.world.store) as Arc<dyn Store>, epoch)
}

/// Commits an empty file.
async fn create(client: &KeyClient, key: &str) -> wire::KeyEntry {
    let request = wire::CommitBlobRequest {
        request: client.id(),
        key: key.to_owned(),
        blob: cairn_proto::ids::BlobId::generate().to_wire(),
        digest: vec![0; 32].into(),
        attributes: Some(wire::Attributes { mode: 0o750, ..Default::default() }),
        ..Default::default()
    };
    client.world.leader.blobs.commit(request).await.unwrap().entry.unwrap()
}

fn rename_request(client: &KeyClient, from: &str, to: &str) -> wire::RenameDirectoryRequest {
    wire::RenameDirectoryRequest {
        request: client.id(),
        from: from.to_owned(),
        to: to.to_owned(),
        ..Default::default()
    }
}

async fn send(client: &KeyClient, request: wire::RenameDirectoryRequest) -> Result<DirectoryOutcome, Failure> {
    Ok(client.world.leader.directories.rename(&Requester::default(), request).await?.outcome())
}

async fn rename(client: &KeyClient, from: &str, to: &str) -> Result<DirectoryOutcome, Failure> {
    send(client, rename_request(client, from, to)).await
}

async fn remove(client: &KeyClient, marker: &str) -> Result<DirectoryOutcome, Failure> {
    let request = wire::RemoveDirectoryRequest { request: client.id(), marker: marker.to_owned() };
    Ok(client.world.leader.directories.remove(&Requester::default(), request).await?.outcome())
}

async fn names(client: &KeyClient) -> Vec<String> {
    client.list(0).await.unwrap().into_keys().collect()
}
