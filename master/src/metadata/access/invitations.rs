//! Invitations: encrypted credentials that one joiner may fetch until they expire.

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::InvitationToken;
use cairn_proto::wire::{self, Invitation, InvitationState};
use parking_lot::Mutex;
use tonic::async_trait;

use super::guess_limit::GuessLimit;
use super::keys::{check, plan_put};
use super::validity::access_key_record;
use crate::clock::Clock;
use crate::state::failure::{Failure, StateError};
use crate::state::format::{plan_use, wait_until_usable};
use crate::state::job::{Job, JobSpec};
use crate::state::ledger::Ledger;
use crate::state::settings_record::whole_ms;
use crate::state::time_format::format_time;
use crate::state::{State, decode, encode, keys};
use crate::store::StoreSession;

const INVITATION_FORMAT: u8 = 11;
/// Maximum number of stored invitations, including those that have ended.
const MAX_INVITATIONS: usize = 1000;
const BUNDLE_LIMIT_BYTES: usize = 32 << 10;
const MAX_LIFETIME: Duration = Duration::from_hours(7 * 24);
/// Time after its expiry for which an invitation is listed, and its token gets the exact cause of its refusal.
const KEEP_TIME: Duration = Duration::from_hours(24);
const CLEANUP_INTERVAL: Duration = Duration::from_mins(1);
const ID_BYTES: usize = 16;
const ASK_AGAIN: &str = "ask for a new one from `cairn invite`";

#[derive(Clone, PartialEq, prost::Message)]
struct InvitationRecord {
    #[prost(message, required, tag = "1")]
    invitation: Invitation,
    /// Empty once nobody can fetch it.
    #[prost(bytes = "bytes", tag = "2")]
    sealed_bundle: Bytes,
    /// The id of the first joiner.
    #[prost(bytes = "bytes", tag = "3")]
    joiner: Bytes,
}

impl InvitationRecord {
    fn read(session: &StoreSession, id: &[u8]) -> Result<Option<Self>, StateError> {
        Ok(State(session).message(&keys::invitation(id))?.map(|found| found.record))
    }

    fn write(&self, session: &mut StoreSession) {
        session.put(keys::invitation(&self.invitation.id), encode(self));
    }

    /// Returns the record as of `now_ms`.
    fn at(mut self, now_ms: u64) -> Self {
        if self.invitation.expires_at_ms <= now_ms {
            self.sealed_bundle.clear();
            if self.invitation.state() == InvitationState::Open {
                self.invitation.set_state(InvitationState::Expired);
            }
        }
        self
    }

    /// Fails unless `joiner` may fetch the bundle.
    fn admit(&self, joiner: &[u8]) -> Result<(), Refusal> {
        let Invitation { expires_at_ms, used_from, .. } = &self.invitation;
        let cause = match self.invitation.state() {
            InvitationState::Open => return Ok(()),
            InvitationState::Used if self.joiner != joiner => format!("was already used, from {used_from}"),
            InvitationState::Used if !self.sealed_bundle.is_empty() => return Ok(()),
            InvitationState::Revoked => "was revoked".to_owned(),
            _ => format!("expired at {}", format_time(*expires_at_ms)),
        };
        Err(Refusal::AccessDenied { why: format!("the token {cause}; {ASK_AGAIN}") })
    }
}

/// The invitations of a cluster, for one election.
#[derive(Clone)]
pub(crate) struct Invitations {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    guesses: Arc<Mutex<GuessLimit>>,
}

impl Invitations {
    pub(crate) fn new(ledger: Ledger, clock: Arc<dyn Clock>) -> Self {
        Self { ledger, clock, guesses: Arc::default() }
    }

    /// Stores an invitation durably, unless it exists.
    pub(crate) async fn create(&self, request: wire::CreateInvitationRequest) -> Result<Invitation, Failure> {
        let wire::CreateInvitationRequest { id, key, lifetime_ms, sealed_bundle } = request;
        if id.len() != ID_BYTES || !(1..=BUNDLE_LIMIT_BYTES).contains(&sealed_bundle.len()) {
            let why = format!("an invitation needs an id, and credentials of up to {BUNDLE_LIMIT_BYTES} bytes");
            return Err(Refusal::invalid(why).into());
        }
        if !(1..=whole_ms(MAX_LIFETIME)).contains(&lifetime_ms) {
            return Err(Refusal::invalid("a token can be valid for up to 7 days; change --valid-for").into());
        }
        let expires_at_ms = self.clock.unix_ms() + lifetime_ms;
        if let Some(key) = &key {
            check(AccessKeyId::from_wire(&key.id).map_err(Refusal::from)?, key)?;
            if key.is_expired(expires_at_ms) {
                let why = "the access key would expire before its token; raise --expires, or lower --valid-for";
                return Err(Refusal::invalid(why).into());
            }
        }
        wait_until_usable(&self.ledger, INVITATION_FORMAT).await?;
        let state = InvitationState::Open.into();
        let invitation = Invitation { id, key, expires_at_ms, state, used_from: String::new() };
        let (record, formats) =
            (InvitationRecord { invitation, sealed_bundle, joiner: Bytes::new() }, self.ledger.member_formats());
        let plan = |session: &mut StoreSession| {
            if let Some(stored) = InvitationRecord::read(session, &record.invitation.id)? {
                return Ok(stored.invitation);
            }
            if all_records(State(session))?.len() >= MAX_INVITATIONS {
                let why =
                    format!("the limit of {MAX_INVITATIONS} invitations is reached; each ends a day after its expiry");
                return Err(Refusal::invalid(why).into());
            }
            plan_use(session, INVITATION_FORMAT, &formats, "an invitation")?;
            record.write(session);
            Ok(record.invitation.clone())
        };
        Ok(self.ledger.transact(plan).await?.result)
    }

    pub(crate) async fn list(&self) -> Result<wire::ListInvitationsResponse, Failure> {
        let records = all_records(State(self.ledger.linearizable_view().await?.as_ref()))?;
        let mut invitations: Vec<_> = records.into_iter().map(|it| it.at(self.clock.unix_ms()).invitation).collect();
        invitations.sort_by_key(|invitation| invitation.expires_at_ms);
        Ok(wire::ListInvitationsResponse { invitations })
    }

    /// Ends an invitation. Fails if it was used, because its credentials then stay valid.
    pub(crate) async fn revoke(&self, id: &[u8]) -> Result<(), Failure> {
        let plan = |session: &mut StoreSession| {
            let unknown = || Refusal::invalid("the invitation is unknown; see cairn invite list");
            let mut record = InvitationRecord::read(session, id)?.ok_or_else(unknown)?;
            if record.invitation.state() == InvitationState::Used {
                let step = match record.invitation.key.as_ref().map(|key| AccessKeyId::from_wire(&key.id)) {
                    Some(Ok(key)) => format!("end its access with: cairn access-key disable {key}"),
                    _ => "if that host is not yours, replace the cluster's authority".to_owned(),
                };
                let why = format!("the invitation was already used, from {}; {step}", record.invitation.used_from);
                return Err(Refusal::GroupRefused { why }.into());
            }
            record.invitation.set_state(InvitationState::Revoked);
            record.sealed_bundle.clear();
            record.write(session);
            Ok(())
        };
        self.ledger.transact(plan).await.map(drop)
    }

    /// Returns the bundle of an invitation. The first use binds it to its joiner, and creates its access key.
    pub(crate) async fn redeem(
        &self,
        request: &wire::RedeemInvitationRequest,
        from: Option<IpAddr>,
    ) -> Result<wire::RedeemInvitationResponse, Failure> {
        if request.joiner.len() != ID_BYTES {
            return Err(Refusal::invalid("the joiner's id must have 16 bytes").into());
        }
        let id = InvitationToken::id_of_proof(&request.proof);
        let is_known = State(self.ledger.view()?.as_ref()).exists(&keys::invitation(&id))?;
        self.guesses.lock().admit(from, is_known, self.clock.now())?;
        let unknown = || {
            let why =
                format!("the cluster does not know the token, which may have expired over a day ago; {ASK_AGAIN}");
            Refusal::AccessDenied { why }
        };
        if !is_known {
            return Err(unknown().into());
        }
        let plan = |session: &mut StoreSession| {
            let now_ms = self.clock.unix_ms();
            let mut record = InvitationRecord::read(session, &id)?.ok_or_else(unknown)?.at(now_ms);
            record.admit(&request.joiner)?;
            if record.invitation.state() == InvitationState::Open {
                record.invitation.set_state(InvitationState::Used);
                record.invitation.used_from = from.map_or_else(|| "an unknown address".to_owned(), |ip| ip.to_string());
                record.joiner = request.joiner.clone();
                record.write(session);
                if let Some(key) = &record.invitation.key {
                    let id = AccessKeyId::from_wire(&key.id).map_err(Refusal::from)?;
                    if access_key_record(&State(session), id)?.is_none() {
                        plan_put(session, id, key.clone(), now_ms)?;
                    }
                }
            }
            Ok(wire::RedeemInvitationResponse { sealed_bundle: record.sealed_bundle, key: record.invitation.key })
        };
        Ok(self.ledger.transact(plan).await?.result)
    }
}

/// Erases the credentials of expired invitations, which a clock that goes back then cannot revive, and later the rest.
#[async_trait]
impl Job for Invitations {
    fn spec(&self) -> JobSpec {
        JobSpec::new("expiry of invitations", CLEANUP_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        let (records, now_ms) = (all_records(State(self.ledger.view()?.as_ref()))?, self.clock.unix_ms());
        for record in records {
            let (id, expires_at_ms) = (&record.invitation.id, record.invitation.expires_at_ms);
            let is_old = expires_at_ms + whole_ms(KEEP_TIME) <= now_ms;
            if is_old || (expires_at_ms <= now_ms && !record.sealed_bundle.is_empty()) {
                let plan = |session: &mut StoreSession| {
                    match InvitationRecord::read(session, id)? {
                        Some(current) if !is_old => current.at(now_ms).write(session),
                        _ => session.delete(keys::invitation(id)),
                    }
                    Ok(())
                };
                self.ledger.transact(plan).await?;
            }
        }
        Ok(CLEANUP_INTERVAL)
    }
}

fn all_records(state: State<'_>) -> Result<Vec<InvitationRecord>, StateError> {
    let mut records = Vec::new();
    state.each(keys::INVITATIONS, |at, stored| {
        records.push(decode(at, &stored.record)?);
        Ok(())
    })?;
    Ok(records)
}
