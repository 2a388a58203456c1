use std::collections::BTreeSet;
use std::time::Duration;

use cairn_proto::ids::SessionId;
use cairn_proto::records::{KeyEntry, Precondition};
use cairn_proto::security::Peer;
use cairn_proto::wire::{self, QueueEvent};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::QueueManager;
use super::manager::RESTORE_PERIOD;
use crate::fakes::{KeyClient, refusal};
use crate::state::failure::Failure;
use crate::state::queues::REMOVALS_LIMIT;

const NAME: &str = "q";
const SECOND: Duration = Duration::from_secs(1);
const NONE: [&str; 0] = [];

fn queue(name: &str, pattern: &str) -> wire::Queue {
    let (name, pattern) = (name.to_owned(), pattern.to_owned());
    wire::Queue { name, pattern, settle_ms: 1000, attempts: 2, retry_delay_ms: 2000, ..Default::default() }
}

fn keys(files: &[wire::QueuedFile]) -> Vec<&str> {
    files.iter().map(|file| file.key.as_str()).collect()
}

impl KeyClient {
    async fn with_queue(queue: wire::Queue) -> Self {
        let client = Self::new(Duration::from_hours(1)).await;
        client.create_queue(queue, false).await.unwrap();
        client
    }

    fn queues(&self) -> &QueueManager {
        &self.world.leader.queues
    }

    async fn create_queue(&self, queue: wire::Queue, adds_existing: bool) -> Result<(), Failure> {
        let request = wire::CreateQueueRequest { request: self.id(), queue: Some(queue), adds_existing };
        self.queues().create(request).await.map(drop)
    }

    async fn put_all(&self, keys: &[&str]) {
        for key in keys {
            self.put(key).await.unwrap();
        }
    }

    async fn queue_status(&self) -> wire::QueueStatus {
        self.queues().status().await.unwrap().pop().unwrap()
    }

    async fn queued(&self, is_failed: bool) -> Vec<wire::QueuedFile> {
        let request = wire::ListQueuedFilesRequest { name: NAME.into(), is_failed, limit: 256, ..Default::default() };
        self.queues().list_files(Peer::Administrator, request).await.unwrap().files
    }

    async fn claim(&self, session: SessionId, held: &[wire::QueuedFile], limit: u32) -> Vec<wire::QueuedFile> {
        let (name, held_keys) = (NAME.into(), held.iter().map(|file| file.key.clone()).collect());
        let request = wire::ClaimFilesRequest { session: session.0, name, held_keys, limit, ..Default::default() };
        self.queues().claim(Peer::Administrator, request).await.unwrap().files
    }

    /// Lets `time` pass, and claims all files that are then due.
    async fn claim_after(&self, time: Duration) -> Vec<wire::QueuedFile> {
        self.pass(time).await;
        self.claim(self.session, &[], 256).await
    }

    async fn finish(&self, files: &[wire::QueuedFile], error: &str) {
        let result = |file: &wire::QueuedFile| {
            let (key, error) = (file.key.clone(), error.to_owned());
            wire::FileResult { key, version_id: file.version_id, revision: file.revision, error }
        };
        let request = wire::FinishFilesRequest { name: NAME.into(), results: files.iter().map(result).collect() };
        self.queues().finish(Peer::Administrator, request).await.unwrap();
    }

    async fn retry(&self, key: &str, skips: bool) -> u64 {
        let request = wire::RetryFilesRequest { name: NAME.into(), key: key.into(), skips, ..Default::default() };
        self.queues().retry(Peer::Administrator, request).await.unwrap().files
    }
}

#[tokio::test(start_paused = true)]
async fn queue_with_an_invalid_pattern_is_refused() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    client.create_queue(queue(NAME, "["), false).await.unwrap_err();
    assert!(client.queues().status().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn commit_queues_its_file_in_its_own_command_and_repeated_commits_merge() {
    let client = KeyClient::with_queue(queue(NAME, "in/*.png")).await;
    client.put_all(&["in/a.txt", "out/a.png"]).await;
    for _ in 0..10 {
        let (request, before) = (client.written("in/a.png").await.unwrap(), client.index());
        client.world.leader.blobs.commit(request).await.unwrap();
        let files = client.queued(false).await;
        assert_eq!((keys(&files), files[0].index, client.index()), (vec!["in/a.png"], before + 1, before + 1));
    }
    assert_eq!([b"queued/".as_slice(), b"queue-position/"].map(|table| client.world.count(table)), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn open_file_waits_through_a_rename_until_its_writer_or_its_session_ends() {
    let client = KeyClient::with_queue(queue(NAME, "*")).await;
    let mut files = Vec::new();
    for key in ["closed", "refused", "stranded"] {
        let request = client.written(key).await.unwrap();
        let request = wire::CommitBlobRequest { stays_open: true, ..request };
        let entry = client.world.leader.blobs.commit(request).await.unwrap().entry.unwrap();
        files.push(KeyEntry::try_from(entry).unwrap().file);
    }
    client.change([KeyClient::rename("closed", "renamed")]).await;
    assert_eq!(keys(&client.claim_after(2 * SECOND).await), NONE);
    assert_eq!(keys(&client.queued(false).await), ["refused", "renamed", "stranded"]);
    for (file, is_incomplete) in files.into_iter().zip([false, true]) {
        let request = wire::EndWriteRequest { session: client.session.0, file, is_incomplete };
        client.queues().end_write(request).await.unwrap();
    }
    assert_eq!(keys(&client.claim_after(SECOND).await), ["renamed"]);
    assert_eq!(keys(&client.queued(true).await), ["refused"]);
    super::fail_open_files(&client.world.leader.context.ledger, client.session).await.unwrap();
    assert_eq!(keys(&client.queued(true).await), ["refused", "stranded"]);
}

#[tokio::test(start_paused = true)]
async fn renames_and_restores_queue_a_file_but_attributes_do_not() {
    let client = KeyClient::with_queue(queue(NAME, "in/*")).await;
    client.put_all(&["in/old", "out/a", "b"]).await;
    client.finish(&client.claim_after(SECOND).await, "").await;
    let at_index = client.index();
    client.change([KeyClient::chmod("in/old", 0o600)]).await;
    assert_eq!(keys(&client.queued(false).await), NONE);

    client.change([KeyClient::rename("b", "in/b"), KeyClient::rename("in/old", "in/gone")]).await;
    client.change([KeyClient::delete("in/gone")]).await;
    client.rename_directory("out/", "in/moved/").await;
    client.restore("in/old", at_index, Precondition::Absent).await.unwrap();
    assert_eq!(keys(&client.queued(false).await), ["in/b", "in/moved/a", "in/old"]);
}

#[tokio::test(start_paused = true)]
async fn file_runs_once_it_has_settled_and_again_if_it_changes_meanwhile() {
    let client = KeyClient::with_queue(queue(NAME, "*")).await;
    let other = client.world.session().await;
    for _ in 0..2 {
        client.put("a").await.unwrap();
        assert_eq!(keys(&client.claim_after(SECOND * 3 / 4).await), NONE);
    }
    let running = client.claim_after(SECOND / 4).await;
    client.put("a").await.unwrap();
    client.pass(SECOND).await;
    assert_eq!((keys(&running), client.claim(other, &[], 1).await), (vec!["a"], vec![]));
    client.finish(&running, "").await;
    client.claim(client.session, &[], 0).await;
    client.finish(&client.claim(other, &[], 1).await, "").await;
    assert_eq!(client.queue_status().await.waiting, 0);
}

#[tokio::test(start_paused = true)]
async fn failing_file_is_delayed_and_then_set_aside_until_a_retry_or_a_change() {
    let client = KeyClient::with_queue(queue(NAME, "*")).await;
    client.put_all(&["a", "ab", "b"]).await;
    let first = client.claim_after(SECOND).await;
    // A repeated report counts once.
    for _ in 0..2 {
        client.finish(&first, "first").await;
    }
    assert_eq!(keys(&client.claim_after(SECOND).await), NONE);
    client.finish(&client.claim_after(SECOND).await, &"é".repeat(1000)).await;
    let (failed, status) = (client.queued(true).await, client.queue_status().await);
    assert_eq!((failed[0].failures, failed[0].error.len(), status.waiting, status.failed), (2, 1024, 0, 3));
    assert_eq!(keys(&client.claim_after(5 * SECOND).await), NONE);

    assert_eq!([client.retry("a", false).await, client.retry("a", false).await], [1, 0]);
    client.put("b").await.unwrap();
    assert_eq!(client.retry("", true).await, 1);
    let again = client.claim_after(SECOND).await;
    assert_eq!((keys(&again), again[0].failures + again[1].failures), (vec!["a", "b"], 0));
}

#[tokio::test(start_paused = true)]
async fn status_has_the_age_of_a_retried_file_and_no_problem_without_files() {
    let client = KeyClient::with_queue(wire::Queue { retry_delay_ms: 60_000, ..queue(NAME, "*") }).await;
    client.put("failing").await.unwrap();
    client.finish(&client.claim_after(SECOND).await, "down").await;
    client.pass(5 * SECOND).await;
    client.put("new").await.unwrap();
    let (session, name, problem) = (client.session.0, NAME.into(), "down".into());
    let request = wire::ClaimFilesRequest { session, name, problem, ..Default::default() };
    client.queues().claim(Peer::Administrator, request).await.unwrap();
    let status = client.queue_status().await;
    assert_eq!((&*status.oldest_key, status.oldest_age_ms / 1000, &*status.problem), ("failing", 5, "down"));
    client.change(["failing", "new"].map(KeyClient::delete)).await;
    assert_eq!(client.queue_status().await.problem, "");
}

#[tokio::test(start_paused = true)]
async fn claims_survive_an_election_and_end_with_their_session() {
    let client = KeyClient::with_queue(queue(NAME, "*")).await;
    client.put_all(&["a", "b"]).await;
    let running = client.claim_after(SECOND).await;
    let client = client.elect_again().await;
    let other = client.world.session().await;
    assert_eq!(keys(&client.claim(other, &[], 9).await), NONE);
    client.claim(client.session, &running[..1], 0).await;
    client.pass(RESTORE_PERIOD).await;
    let taken = client.claim(other, &[], 9).await;
    assert_eq!(keys(&taken), ["b"]);
    client.queues().forget(client.session);
    assert_eq!(keys(&client.claim(other, &taken, 9).await), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn removals_beyond_their_limit_are_counted_until_a_retry() {
    let client = KeyClient::with_queue(wire::Queue { counts_removals: true, ..queue(NAME, "*") }).await;
    let names: Vec<String> = (0..REMOVALS_LIMIT + 2).map(|number| number.to_string()).collect();
    client.put_all(&names.iter().map(String::as_str).collect::<Vec<_>>()).await;
    client.change(names.iter().map(|name| KeyClient::delete(name))).await;
    assert!(client.queued(false).await.iter().all(|file| file.event() == QueueEvent::Removed));
    client.put("new").await.unwrap();
    let status = client.queue_status().await;
    assert_eq!((status.waiting, status.dropped), (REMOVALS_LIMIT + 1, 2));
    client.retry("", false).await;
    assert_eq!(client.queue_status().await.dropped, 0);
}

#[tokio::test(start_paused = true)]
async fn existing_files_are_added_across_an_election_and_a_deleted_queue_leaves_no_record() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    client.put_all(&["0", "a1", "a2", "a3", "a4.tmp", "a5", "a6", "a7", "a8", "b1"]).await;
    client.create_queue(queue(NAME, "a?"), true).await.unwrap();
    client.queues().job().step().await.unwrap();
    assert!(client.queue_status().await.adds_existing);
    client.change([KeyClient::delete("a2"), KeyClient::rename("a8", "a0")]).await;
    client.put("a7").await.unwrap();
    let client = client.elect_again().await;
    let mut job = client.queues().job();
    while job.step().await.unwrap() {}
    let files = client.queued(false).await;
    assert_eq!(BTreeSet::from_iter(keys(&files)), ["a0", "a1", "a3", "a5", "a6", "a7"].into());
    assert_eq!(client.queue_status().await.waiting, 6);

    let delete = || client.queues().delete(wire::DeleteQueueRequest { request: client.id(), name: NAME.into() });
    delete().await.unwrap();
    client.create_queue(queue(NAME, "a?"), false).await.unwrap();
    client.put("a9").await.unwrap();
    while job.step().await.unwrap() {}
    assert_eq!(keys(&client.queued(false).await), ["a9"]);
    delete().await.unwrap();
    while job.step().await.unwrap() {}
    assert_eq!([b"queue".as_slice(), b"job/queue"].map(|table| client.world.count(table)), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn at_most_eight_queues_cover_a_key() {
    let client = KeyClient::with_queue(queue("other", "b/*")).await;
    for number in 0..8 {
        client.create_queue(queue(&number.to_string(), "a/b/*"), false).await.unwrap();
    }
    for pattern in ["*", "a/b/*.png", "a/b/c/*"] {
        assert!(refusal(client.create_queue(queue(NAME, pattern), false).await).to_string().contains("more than 8"));
    }
    client.create_queue(queue(NAME, "a/c/*"), false).await.unwrap();
}

/// The searches keep a cursor, so a file that is written before it could be skipped.
#[tokio::test(start_paused = true)]
async fn random_workers_never_share_a_key_and_miss_no_change() {
    for seed in 0..8 {
        let (mut random, mut unprocessed) = (SmallRng::seed_from_u64(seed), BTreeSet::new());
        let client = KeyClient::with_queue(wire::Queue { attempts: 1000, retry_delay_ms: 0, ..queue(NAME, "*") }).await;
        let (sessions, mut held) = ([client.session, client.world.session().await], [Vec::new(), Vec::new()]);
        for _ in 0..150 {
            let worker = random.random_range(0..2);
            match random.random_range(0..9) {
                0..=2 => {
                    let key = random.random_range(0..24).to_string();
                    let blob = client.put(&key).await.unwrap().blob;
                    unprocessed.retain(|(other, _)| *other != key);
                    unprocessed.insert((key, blob));
                }
                3 | 4 => {
                    let claimed = client.claim(sessions[worker], &held[worker], random.random_range(0..4)).await;
                    assert!(keys(&claimed).iter().all(|key| !keys(&held.concat()).contains(key)), "seed {seed}");
                    held[worker].extend(claimed);
                }
                5 | 6 => {
                    let (files, error) = (std::mem::take(&mut held[worker]), ["", "bad"][random.random_range(0..2)]);
                    client.finish(&files, error).await;
                    for file in files.into_iter().filter(|_| error.is_empty()) {
                        unprocessed.remove(&(file.key, file.entry.unwrap().blob));
                    }
                }
                7 => drop(held[worker].pop()),
                _ => {
                    client.pass(SECOND * 2 / 3).await;
                    client.world.heartbeat(sessions[1]).unwrap();
                    assert_eq!(client.queue_status().await.waiting, unprocessed.len() as u64, "seed {seed}");
                }
            }
        }
        client.queues().forget(sessions[1]);
        let rest = client.claim_after(SECOND).await.into_iter().map(|file| (file.key, file.entry.unwrap().blob));
        assert_eq!(rest.collect::<BTreeSet<_>>(), unprocessed, "seed {seed}");
    }
}
