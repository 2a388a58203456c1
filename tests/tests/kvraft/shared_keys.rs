//! A workload in which all clients share the same keys.

use std::collections::BTreeSet;

use cairn_tests::recording_client::RecordingClient;
use rand::RngExt;

use crate::load::{LoadControl, chance};

const KEYS: u64 = 15;

/// Sends 50 % appends, 5 % puts and 45 % gets to random shared keys. Returns the keys that it used.
pub(crate) async fn use_shared_keys(client: RecordingClient, control: LoadControl) -> BTreeSet<String> {
    let mut used = BTreeSet::new();
    let mut written = 0;
    loop {
        let key = rand::rng().random_range(0..KEYS).to_string();
        let token = format!("x {} {written} y", client.id());
        written += 1;
        if chance(50) {
            client.append(&key, token).await;
        } else if chance(10) {
            client.put(&key, token).await;
        } else {
            client.get(&key).await;
        }
        used.insert(key);
        if !control.record_and_continue() {
            return used;
        }
    }
}

/// Reads every used key, because a lost write only shows in the history if a read follows it.
pub(crate) async fn read_all(reader: &RecordingClient, used: Vec<BTreeSet<String>>) {
    for key in used.into_iter().flatten().collect::<BTreeSet<_>>() {
        reader.get(&key).await;
    }
}
