//! Exactly-once execution of client mutations. The command that applies a mutation also stores its response.

use std::cmp::Ordering;
use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::{Refusal, wire};
use fail::fail_point;
use prost::Message;
use tonic::{Code, Status};

use super::{Ledger, Planned, TransactResult, stopping};
use crate::state::failure::Failure;
use crate::state::keys::SLOTS_PER_CLIENT;
use crate::state::records::{Outcome, RefusalRecord, SlotRecord};
use crate::state::{State, Stored, damaged, encode, keys};
use crate::store::{Expected, StoreSession, View};

/// A response to a mutation, which can be stored for retries.
pub(crate) trait Reply: Message + Default {
    /// Sets the log index at which the mutation was applied. The index is unknown when the response is stored.
    fn set_applied_index(&mut self, index: u64);
}

/// The outcome of planning a client request.
enum PlannedResponse<R> {
    /// The stored response to an earlier attempt, with that attempt's log index.
    Replayed(Result<R, Refusal>),
    /// A new response, which is valid once its command commits.
    New(Result<R, Refusal>),
}

impl Ledger {
    /// Runs a client request like [`Self::transact`], but at most once. A retry gets the stored response. On success,
    /// the effect and the response are durable together.
    ///
    /// Fails with `SessionExpired` if the session has no record. The request can then never run, but an earlier attempt
    /// may already have run.
    pub(crate) async fn transact_once<R: Reply>(
        &self,
        id: RequestId,
        mut plan: impl FnMut(&mut StoreSession) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        self.check_not_acknowledged(id)?;
        let run = |view| ready(self.run_request(id, view, &mut plan));
        response(self.transact_planned(Some(id.client), false, run).await?)
    }

    /// Like [`Self::transact_once`], for a plan that scans. It runs on the blocking thread pool, so that it does not
    /// delay Raft. Meanwhile, other commands on keys under the `reserved` prefixes wait.
    pub(crate) async fn transact_once_scanning<R: Reply + 'static>(
        &self,
        id: RequestId,
        reserved: Vec<Bytes>,
        plan: impl Fn(&mut StoreSession) -> Result<R, Failure> + Send + Sync + 'static,
    ) -> Result<R, Failure> {
        let reservation = if reserved.is_empty() { None } else { Some(self.reservations.reserve(reserved).await) };
        self.check_not_acknowledged(id)?;
        let plan = Arc::new(plan);
        let done = self.transact_planned(Some(id.client), reservation.is_some(), |view| {
            let (ledger, plan) = (self.clone(), Arc::clone(&plan));
            let run = move || ledger.run_request(id, view, &mut &*plan);
            async { cairn_proto::spawn_blocking(run).await.map_err(|_| stopping())? }
        });
        response(done.await?)
    }

    /// Runs the `plan` of a request that has begun a rename in batches, and stores its response for the next retry.
    /// Does nothing if the request can no longer run, because its session has ended or its slot is taken.
    pub(crate) fn plan_late_response<R: Reply>(
        &self,
        id: RequestId,
        session: &mut StoreSession,
        mut plan: impl FnMut(&mut StoreSession) -> Result<R, Failure>,
    ) -> Result<(), Failure> {
        match self.plan_request(id, session, &mut plan) {
            Ok(_) | Err(Failure::Refused(Refusal::SessionExpired { .. } | Refusal::OutcomeUnknown { .. })) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Drops the in-memory request tracking of an ended session.
    pub(crate) fn forget(&self, client: SessionId) {
        self.acknowledged_below.lock().remove(&client);
    }

    fn check_not_acknowledged(&self, id: RequestId) -> Result<(), Refusal> {
        let mut acknowledged_below = self.acknowledged_below.lock();
        let below = acknowledged_below.entry(id.client).or_default();
        *below = (*below).max(id.lowest_unanswered);
        if id.sequence < *below {
            return Err(Refusal::OutcomeUnknown {
                why: format!("the client has already acknowledged the response to request {}", id.sequence),
            });
        }
        Ok(())
    }

    fn run_request<R: Reply>(
        &self,
        id: RequestId,
        view: Box<dyn View>,
        plan: &mut impl FnMut(&mut StoreSession) -> Result<R, Failure>,
    ) -> Result<Planned<PlannedResponse<R>>, Failure> {
        self.fenced(view, |view| Planned::run(view, |session| self.plan_request(id, session, plan)))
    }

    fn plan_request<R: Reply>(
        &self,
        id: RequestId,
        session: &mut StoreSession,
        plan: &mut impl FnMut(&mut StoreSession) -> Result<R, Failure>,
    ) -> Result<PlannedResponse<R>, Failure> {
        let registration = keys::session(id.client);
        if !State(session.view()).exists(&registration)? {
            self.forget(id.client);
            return Err(Refusal::SessionExpired { session: id.client.to_string() }.into());
        }
        if let Some(found) = State(session).slot(id.client, id.sequence)? {
            match found.record.sequence.cmp(&id.sequence) {
                Ordering::Equal => return Ok(PlannedResponse::Replayed(replay(id, &found)?)),
                Ordering::Greater => {
                    let why = format!("the response to request {} is no longer stored", id.sequence);
                    return Err(Refusal::OutcomeUnknown { why }.into());
                }
                Ordering::Less => {}
            }
        }
        let outcome = match plan(session) {
            Ok(reply) => Ok(reply),
            Err(Failure::Refused(refusal)) if is_final(&refusal) => {
                session.discard();
                Err(refusal)
            }
            // The plan has begun a rename in batches. Its command commits, and the slot stays free for the response.
            Err(Failure::Refused(refusal @ Refusal::NotReady { .. }))
                if session.written_keys().any(|key| key == keys::PENDING_RENAME) =>
            {
                return Ok(PlannedResponse::New(Err(refusal)));
            }
            Err(failure) => return Err(failure),
        };
        let record = SlotRecord { sequence: id.sequence, outcome: Some(stored_outcome(&outcome)) };
        session.require(registration, Expected::Present);
        session.put(keys::slot(id.client, id.sequence), encode(&record));
        Ok(PlannedResponse::New(outcome))
    }
}

/// Returns the response to a request whose command, if it needed one, is committed.
fn response<R: Reply>(done: TransactResult<PlannedResponse<R>>) -> Result<R, Failure> {
    fail_point!("request-carried-out");
    match done.result {
        PlannedResponse::Replayed(reply) => Ok(reply?),
        PlannedResponse::New(outcome) => {
            let mut reply = outcome?;
            reply.set_applied_index(done.index);
            Ok(reply)
        }
    }
}

/// Returns whether a refusal is final, and so must be stored. Other refusals are retryable.
fn is_final(refusal: &Refusal) -> bool {
    refusal.is_quota_exceeded()
        || !matches!(
            refusal,
            Refusal::NotElected { .. }
                | Refusal::NotReady { .. }
                | Refusal::OutcomeUnknown { .. }
                | Refusal::SessionExpired { .. }
                | Refusal::TooFewNodes { .. }
                | Refusal::NoSpace { .. }
        )
}

fn stored_outcome<R: Reply>(outcome: &Result<R, Refusal>) -> Outcome {
    match outcome {
        Ok(reply) => Outcome::Reply(reply.encode_to_vec().into()),
        Err(refusal) => {
            let status = Status::from(refusal.clone());
            Outcome::Refusal(RefusalRecord {
                code: status.code().into(),
                message: status.message().to_owned(),
                details: status.details().to_vec().into(),
            })
        }
    }
}

fn replay<R: Reply>(id: RequestId, slot: &Stored<SlotRecord>) -> Result<Result<R, Refusal>, Failure> {
    let key = keys::slot(id.client, id.sequence);
    let broken = |why: &str| Failure::State(damaged(&key, &why).into());
    match &slot.record.outcome {
        Some(Outcome::Reply(reply)) => {
            let mut reply = R::decode(reply.clone()).map_err(|error| broken(&error.to_string()))?;
            reply.set_applied_index(slot.version);
            Ok(Ok(reply))
        }
        Some(Outcome::Refusal(kept)) => {
            let status = Status::with_details(Code::from_i32(kept.code), &kept.message, kept.details.clone());
            Refusal::from_status(&status).map(Err).ok_or_else(|| broken("the stored refusal has no details"))
        }
        None => Err(broken("the slot holds neither a response nor a refusal")),
    }
}

macro_rules! replies {
    ($($reply:ident),+) => {$(
        impl Reply for cairn_proto::wire::$reply {
            fn set_applied_index(&mut self, index: u64) {
                self.applied_index = index;
            }
        }
    )+};
}

replies!(
    AcquireLockResponse,
    ReleaseLocksResponse,
    BucketChangeResponse,
    CommitBlobResponse,
    DeleteResponse,
    DeleteObjectsResponse,
    SetAttributesResponse,
    ChangeUserAttributesResponse,
    RenameResponse,
    ChangeNamesResponse,
    DirectoryChangeResponse,
    PutValueResponse,
    AppendValueResponse,
    ChangeSettingsResponse,
    PurgeResponse,
    DiscardUnfinishedResponse,
    CreateSnapshotResponse,
    DeleteSnapshotResponse,
    LockSnapshotResponse,
    SetSnapshotScheduleResponse,
    SetQuotaResponse,
    SetPlacementRuleResponse,
    QueueChangeResponse
);

impl Reply for wire::ChangeKeysResponse {
    fn set_applied_index(&mut self, index: u64) {
        use wire::batched_change_result::Response;
        for response in self.results.iter_mut().filter_map(|result| result.response.as_mut()) {
            match response {
                Response::Delete(response) => response.set_applied_index(index),
                Response::Directory(response) => response.set_applied_index(index),
                Response::Commit(response) => response.set_applied_index(index),
                Response::Attributes(response) => response.set_applied_index(index),
                Response::Rename(response) => response.set_applied_index(index),
                Response::Names(response) => response.set_applied_index(index),
                Response::Purge(response) => response.set_applied_index(index),
            }
        }
    }
}

/// The id of one mutation of one client, used to deduplicate retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RequestId {
    /// The client's session.
    pub client: SessionId,
    /// The sequence number, which the client increments for each mutation.
    pub sequence: u64,
    /// The lowest sequence number for which the client has not received a response.
    pub lowest_unanswered: u64,
}

impl TryFrom<Option<wire::RequestId>> for RequestId {
    type Error = Refusal;

    fn try_from(id: Option<wire::RequestId>) -> Result<Self, Refusal> {
        let invalid = |why: String| Refusal::InvalidRequest { why };
        let id = id.ok_or_else(|| invalid("request id is missing".to_owned()))?;
        if id.sequence < id.lowest_unanswered {
            return Err(Refusal::OutcomeUnknown {
                why: format!("the client has already acknowledged the response to request {}", id.sequence),
            });
        }
        if id.sequence - id.lowest_unanswered >= SLOTS_PER_CLIENT {
            return Err(invalid(format!("too many requests in flight; the limit is {SLOTS_PER_CLIENT} per session")));
        }
        Ok(Self { client: SessionId(id.client), sequence: id.sequence, lowest_unanswered: id.lowest_unanswered })
    }
}

#[cfg(test)]
mod tests {
    use super::{Ledger, RequestId};
    use crate::fakes::ledger;
    use crate::state::failure::Failure;
    use crate::state::records::{NumberRecord, SessionRecord};
    use crate::state::{State, encode, keys};
    use crate::store::{Command, StoreSession};
    use cairn_proto::ids::SessionId;
    use cairn_proto::wire::DeleteResponse;
    use cairn_proto::{Refusal, wire};

    async fn session(ledger: &Ledger) -> SessionId {
        let mut command = Command::new();
        command.put_at_index(keys::SESSIONS, encode(&SessionRecord::default()));
        SessionId(ledger.commit(command).await.unwrap())
    }

    fn id(client: SessionId, sequence: u64) -> RequestId {
        RequestId { client, sequence, lowest_unanswered: sequence }
    }

    fn increment(session: &mut StoreSession) -> Result<DeleteResponse, Failure> {
        let value = State(session).number(b"count")?.map_or(0, |found| found.record) + 1;
        session.put(&b"count"[..], encode(&NumberRecord { value }));
        Ok(DeleteResponse::default())
    }

    fn count(ledger: &Ledger) -> u64 {
        State(ledger.view().unwrap().as_ref()).number(b"count").unwrap().map_or(0, |found| found.record)
    }

    #[tokio::test]
    async fn retry_applies_once_and_gets_the_same_response() {
        let ledger = ledger();
        let client = session(&ledger).await;
        let first = ledger.transact_once(id(client, 1), increment).await.unwrap();
        let again = ledger.transact_once(id(client, 1), increment).await.unwrap();
        assert_eq!(first, again);
        assert!(first.applied_index > 0);
        assert_eq!(count(&ledger), 1);
    }

    #[tokio::test]
    async fn final_refusal_is_stored() {
        let ledger = ledger();
        let client = session(&ledger).await;
        let refusal = Refusal::KeyNotFound { key: "a".to_owned() };
        let refused = ledger.transact_once::<DeleteResponse>(id(client, 1), |_| Err(refusal.clone().into())).await;
        assert!(matches!(refused, Err(Failure::Refused(found)) if found == refusal));
        let again = ledger.transact_once(id(client, 1), increment).await;
        assert!(matches!(again, Err(Failure::Refused(found)) if found == refusal));
        assert_eq!(count(&ledger), 0);
    }

    #[tokio::test]
    async fn retryable_refusal_is_not_stored() {
        let ledger = ledger();
        let client = session(&ledger).await;
        let refusal = Refusal::NotReady { why: "soon".to_owned() };
        assert!(ledger.transact_once::<DeleteResponse>(id(client, 1), |_| Err(refusal.clone().into())).await.is_err());
        assert!(ledger.transact_once(id(client, 1), increment).await.is_ok());
    }

    #[tokio::test]
    async fn a_request_without_a_session_never_runs() {
        let ledger = ledger();
        let refused = ledger.transact_once(id(SessionId(99), 1), increment).await;
        assert!(matches!(refused, Err(Failure::Refused(Refusal::SessionExpired { .. }))));
        assert_eq!(count(&ledger), 0);
    }

    #[tokio::test]
    async fn outcome_is_unknown_after_slot_reuse() {
        let ledger = ledger();
        let client = session(&ledger).await;
        ledger.transact_once(id(client, 65), increment).await.unwrap();
        let late = ledger.transact_once(id(client, 1), increment).await;
        assert!(matches!(late, Err(Failure::Refused(Refusal::OutcomeUnknown { .. }))));
        assert_eq!(count(&ledger), 1);
    }

    #[tokio::test]
    async fn acknowledged_request_does_not_run_again() {
        let ledger = ledger();
        let client = session(&ledger).await;
        ledger.transact_once(id(client, 5), increment).await.unwrap();
        let late = RequestId { client, sequence: 4, lowest_unanswered: 4 };
        assert!(matches!(
            ledger.transact_once(late, increment).await,
            Err(Failure::Refused(Refusal::OutcomeUnknown { .. }))
        ));
        assert_eq!(count(&ledger), 1);
    }

    #[tokio::test]
    async fn concurrent_mutations_of_one_record_all_apply() {
        let ledger = ledger();
        let client = session(&ledger).await;
        let mut running = tokio::task::JoinSet::new();
        for sequence in 1..=32 {
            let ledger = ledger.clone();
            let id = RequestId { client, sequence, lowest_unanswered: 1 };
            running.spawn(async move { ledger.transact_once(id, increment).await.map(drop) });
        }
        while let Some(done) = running.join_next().await {
            done.unwrap().unwrap();
        }
        assert_eq!(count(&ledger), 32);
    }

    fn check(sequence: u64, lowest_unanswered: u64) -> Result<RequestId, Refusal> {
        Some(wire::RequestId { client: 7, sequence, lowest_unanswered }).try_into()
    }

    #[test]
    fn ids_outside_the_window_are_refused() {
        assert!(check(64, 1).is_ok());
        assert!(matches!(check(65, 1), Err(Refusal::InvalidRequest { .. })));
        assert!(matches!(check(1, 2), Err(Refusal::OutcomeUnknown { .. })));
        assert!(matches!(RequestId::try_from(None), Err(Refusal::InvalidRequest { .. })));
    }
}
