#[cfg(test)]
mod tests;

use std::sync::Arc;

use cairn_proto::Refusal;
use cairn_proto::ids::{AccessKeyId, SessionId};
use cairn_proto::records::UploadKey;
use cairn_proto::security::{Guard, Needs, Peer, Right, Role, is_granted};

use crate::metadata::access::{access_key_record, check_valid, may_read_blob};
use crate::server::leadership::Leadership;
use crate::state::State;
use crate::state::blob_record::BlobRecord;
use crate::state::failure::Failure;
use crate::state::keys;
use crate::state::records::SessionRecord;

/// Authorizes each request against the sender's role and access key.
pub(crate) struct AccessGuard {
    leadership: Arc<Leadership>,
    accepts_plaintext: bool,
}

impl AccessGuard {
    /// Creates a guard. If `accepts_plaintext` is set, unauthenticated peers have full access, so that a running
    /// cluster can migrate to TLS.
    pub(crate) fn new(leadership: Arc<Leadership>, accepts_plaintext: bool) -> Self {
        Self { leadership, accepts_plaintext }
    }

    /// Checks a request against the session and access key records. Redirects to the elected master if needed, because
    /// other masters may have stale access keys.
    fn check_records(&self, peer: Peer, needs: &Needs<'_>, is_delegated: bool) -> Result<(), Failure> {
        if self.leadership.leader().is_err() {
            let elected = self.leadership.other_elected_master().unwrap_or_default();
            let needs_record = needs.role != Role::Member && !self.is_trusted_without_election(peer)?;
            return if needs_record { Err(Refusal::NotElected { elected }.into()) } else { Ok(()) };
        }
        let view = self.leadership.dependencies().store.view()?;
        let state = State(view.as_ref());
        if let Some(session) = needs.session {
            check_session(&state, session, peer)?;
        }
        peer.access_key().map_or(Ok(()), |id| check_key(&state, id, needs, is_delegated, self.now_ms()))
    }

    /// Returns whether a master that is not elected may authorize `peer`.
    ///
    /// The initial administrator must be able to repair a group that cannot elect a master, so the local copy of its
    /// record is used. Holders of access keys always need the elected master.
    fn is_trusted_without_election(&self, peer: Peer) -> Result<bool, Failure> {
        if peer != Peer::Administrator {
            return Ok(peer.access_key().is_none());
        }
        let (id, view) = (Peer::ADMINISTRATOR_KEY, self.leadership.dependencies().store.view()?);
        Ok(access_key_record(&State(view.as_ref()), id)?
            .is_some_and(|key| check_valid(id, &key, self.now_ms()).is_ok()))
    }

    fn now_ms(&self) -> u64 {
        self.leadership.date_ms()
    }

    fn check(&self, peer: Peer, needs: &Needs<'_>, is_delegated: bool) -> Result<(), Refusal> {
        if peer == Peer::Stranger {
            return if self.accepts_plaintext { Ok(()) } else { Err(access_key_required()) };
        }
        if !can_act_as(peer, needs.role) {
            return Err(denied("these credentials are not valid for this kind of request"));
        }
        self.check_records(peer, needs, is_delegated).map_err(|failure| match failure {
            Failure::Refused(refusal) => refusal,
            unreadable => Refusal::NotReady { why: unreadable.to_string() },
        })
    }
}

impl Guard for AccessGuard {
    fn admit(&self, peer: Peer, needs: &Needs<'_>) -> Result<(), Refusal> {
        self.check(peer, needs, false)
    }

    fn admit_delegated(&self, peer: Peer, needs: &Needs<'_>) -> Result<(), Refusal> {
        self.check(peer, needs, true)
    }
}

/// Returns whether this kind of peer can act in `role`. Masters also act as clients, because they query the elected
/// master for their status page.
fn can_act_as(peer: Peer, role: Role) -> bool {
    match role {
        Role::Member => true,
        Role::Client | Role::Administrator => matches!(peer, Peer::Administrator | Peer::Key(_) | Peer::Master),
        Role::Node => peer == Peer::Node,
        Role::Master => peer == Peer::Master,
    }
}

/// Fails if another identity opened the session. A session's reply slots reveal which of its requests ran.
fn check_session(state: &State<'_>, id: SessionId, peer: Peer) -> Result<(), Failure> {
    let Some(found) = state.message::<SessionRecord>(&keys::session(id))? else { return Ok(()) };
    let holder = found.record.holder;
    // A session that was opened before the cluster enabled TLS has no holder.
    let is_own = holder.is_empty() || peer.name() == Some(holder);
    if is_own { Ok(()) } else { Err(denied("the session belongs to another identity").into()) }
}

fn check_key(
    state: &State<'_>,
    id: AccessKeyId,
    needs: &Needs<'_>,
    is_delegated: bool,
    now_ms: u64,
) -> Result<(), Failure> {
    let Some(key) = access_key_record(state, id)? else {
        let why = format!("unknown access key {id}; create an access key with cairn access-key create");
        return Err(Refusal::NotAuthenticated { why }.into());
    };
    check_valid(id, &key, now_ms)?;
    if key.administrator {
        return Ok(());
    }
    if needs.role == Role::Administrator {
        return Err(denied(&format!("access key {:?} does not have administrator rights", key.name)).into());
    }
    // A gateway keeps the upload of a file in internal keys. It never returns their contents to the key's holder.
    let is_own_upload = |name: &str| -> Result<bool, Failure> {
        Ok(is_delegated && upload_target(state, name)?.is_some_and(|file| is_granted(&key.grants, Right::Write, &file)))
    };
    for (right, start) in &needs.keys {
        if !is_granted(&key.grants, *right, start) && !is_own_upload(start)? {
            return Err(denied(&format!("access key {:?} may not {} {start:?}", key.name, right.name())).into());
        }
    }
    for blob in &needs.blobs {
        if let Some(found) = state.blob(*blob)?
            && !may_read_blob(state, &key.grants, &found.record)?
            && !is_own_upload(found.record.blob.key.as_str())?
            && !(is_granted(&key.grants, Right::Write, found.record.blob.key.as_str())
                && is_own_save(state, id, &found.record)?)
        {
            // The sender may have no right to learn the blob's key.
            return Err(denied(&format!("access key {:?} may not read the file of blob {blob}", key.name)).into());
        }
    }
    Ok(())
}

/// Returns whether a live session of the access key `id` saved the blob as an unfinished version. Its writer reads
/// its own rows back from there, which it could do without the read right before they were sealed.
fn is_own_save(state: &State<'_>, id: AccessKeyId, record: &BlobRecord) -> Result<bool, Failure> {
    let session =
        if record.is_unfinished { state.message::<SessionRecord>(&keys::session(record.blob.session))? } else { None };
    Ok(session.is_some_and(|found| Peer::Key(id).name() == Some(found.record.holder)))
}

/// Returns the file that an upload creates, if `key` is the record or a part of one.
fn upload_target(state: &State<'_>, key: &str) -> Result<Option<String>, Failure> {
    Ok(match UploadKey::parse(key) {
        Some(UploadKey::Record { object, .. }) => Some(object.to_owned()),
        Some(UploadKey::Part { id }) => state.upload_account(id)?.map(|account| account.object),
        _ => None,
    })
}

fn access_key_required() -> Refusal {
    let why = "this cluster requires an access key; pass its file with --access-key or CAIRN_ACCESS_KEY_FILE";
    Refusal::NotAuthenticated { why: why.to_owned() }
}

fn denied(why: &str) -> Refusal {
    Refusal::AccessDenied { why: why.to_owned() }
}
