//! The S3 secrets of access keys. They have records of their own, so that no listing returns them and no update of an
//! access key erases them.

use std::ops::RangeInclusive;

use cairn_proto::ids::AccessKeyId;
use cairn_proto::{Refusal, wire};

use super::validity::{access_key_record, check_valid};
use crate::state::failure::{Failure, StateError};
use crate::state::overwrite::Overwrite;
use crate::state::records::S3SecretRecord;
use crate::state::{State, decode, encode, keys};
use crate::store::StoreSession;

/// The allowed lengths of a secret.
const SECRET_BYTES: RangeInclusive<usize> = 16..=128;
/// The allowed lengths of an imported id and its secret. The minimums are those of MinIO.
const IMPORTED_ID_BYTES: RangeInclusive<usize> = 3..=128;
const IMPORTED_SECRET_BYTES: RangeInclusive<usize> = 8..=128;

/// Stores the secret of an access key, or removes it if `secret` is empty.
pub(super) fn plan_set_secret(
    session: &mut StoreSession,
    id: AccessKeyId,
    wire::SetS3SecretRequest { secret, declared_id, .. }: &wire::SetS3SecretRequest,
) -> Result<(), Failure> {
    if access_key_record(&State(session), id)?.is_none() {
        return Err(Refusal::invalid(format!("unknown access key {id}")).into());
    }
    plan_declaration(session, id, declared_id)?;
    if secret.is_empty() {
        session.delete(keys::s3_secret(id));
        return Ok(());
    }
    if !SECRET_BYTES.contains(&secret.len()) || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
        let (least, most) = SECRET_BYTES.into_inner();
        let why = format!("an S3 secret must have {least} to {most} printable ASCII characters");
        return Err(Refusal::InvalidRequest { why }.into());
    }
    // A new version would end the sessions and the running requests of the access key.
    let stored = State(session).message::<S3SecretRecord>(&keys::s3_secret(id))?;
    if declared_id.is_empty() || stored.is_none_or(|stored| stored.record.secret != *secret) {
        session.put(keys::s3_secret(id), encode(&S3SecretRecord { secret: secret.to_owned() }));
    }
    Ok(())
}

/// Records the id under which gateways declare the secret of the access key `id`. An empty one means that none does.
pub(super) fn plan_declaration(session: &mut StoreSession, id: AccessKeyId, declared_id: &str) -> Result<(), Failure> {
    if declared_id.is_empty() {
        session.delete(keys::declared_secret(id));
    } else if IMPORTED_ID_BYTES.contains(&declared_id.len()) {
        let record = wire::ImportedId { imported_id: declared_id.to_owned(), id: id.to_wire() };
        session.put(keys::declared_secret(id), encode(&record));
    } else {
        let (least, most) = IMPORTED_ID_BYTES.into_inner();
        return Err(Refusal::invalid(format!("a declared id must have {least} to {most} characters")).into());
    }
    Ok(())
}

/// Gives the access key `id` an imported id and secret. It may take the imported id from a disabled access key.
pub(super) fn plan_import(
    session: &mut StoreSession,
    id: AccessKeyId,
    imported_id: &str,
    secret: &str,
) -> Result<(), Failure> {
    // These characters separate the parts of a signature.
    let fits_signature = |byte: u8| byte.is_ascii_graphic() && !b"/,:".contains(&byte);
    if !IMPORTED_ID_BYTES.contains(&imported_id.len()) || !imported_id.bytes().all(fits_signature) {
        let (least, most) = IMPORTED_ID_BYTES.into_inner();
        let why =
            format!("the id must have {least} to {most} ASCII characters, without spaces, slashes, commas and colons");
        return Err(Refusal::InvalidRequest { why }.into());
    }
    if !IMPORTED_SECRET_BYTES.contains(&secret.len()) || secret.contains(char::is_control) {
        let (least, most) = IMPORTED_SECRET_BYTES.into_inner();
        return Err(Refusal::invalid(format!("the secret must have {least} to {most} printable characters")).into());
    }
    let holder = find_imported(&State(session), imported_id)?.or_else(|| imported_id.parse().ok());
    if let Some(holder) = holder.filter(|holder| *holder != id)
        && access_key_record(&State(session), holder)?.is_some_and(|key| !key.disabled)
    {
        let why = format!("another access key has this id; first run: cairn access-key disable {holder}");
        return Err(Refusal::InvalidRequest { why }.into());
    }
    let record = wire::ImportedId { imported_id: imported_id.to_owned(), id: id.to_wire() };
    session.put(keys::named(keys::IMPORTED_IDS, imported_id), encode(&record));
    session.put(keys::s3_secret(id), encode(&S3SecretRecord { secret: secret.to_owned() }));
    Ok(())
}

/// Returns the access key that has `imported_id`.
pub(super) fn find_imported(state: &State<'_>, imported_id: &str) -> Result<Option<AccessKeyId>, Failure> {
    let found = state.message::<wire::ImportedId>(&keys::named(keys::IMPORTED_IDS, imported_id))?;
    Ok(found.map(|found| AccessKeyId::from_wire(&found.record.id)).transpose().map_err(Refusal::from)?)
}

pub(super) fn imported_ids(state: &State<'_>) -> Result<Vec<wire::ImportedId>, StateError> {
    let mut ids = Vec::new();
    state.each(keys::IMPORTED_IDS, |at, found| {
        ids.push(decode(at, &found.record)?);
        Ok(())
    })?;
    Ok(ids)
}

/// Returns an access key with its secret, or an empty response if it does not exist or has no secret.
pub(super) fn find_secret(
    state: &State<'_>,
    id: AccessKeyId,
    now_ms: u64,
) -> Result<wire::GetS3SecretResponse, StateError> {
    let stored = state.message::<S3SecretRecord>(&keys::s3_secret(id))?;
    let Some((stored, key)) = stored.zip(access_key_record(state, id)?) else {
        return Ok(wire::GetS3SecretResponse::default());
    };
    let is_valid = check_valid(id, &key, now_ms).is_ok();
    let declaration = state.message::<wire::ImportedId>(&keys::declared_secret(id))?;
    Ok(wire::GetS3SecretResponse {
        declared_id: Some(declaration.map_or_default(|found| found.record.imported_id)),
        key: Some(key),
        secret: stored.record.secret,
        is_valid,
        secret_version: stored.version,
        is_encrypted_at_rest: false,
        is_write_once: state.cluster_settings()?.overwrite == Overwrite::Worm,
    })
}

/// Returns the ids of the access keys that have a record under `prefix`.
pub(super) fn ids_under(state: &State<'_>, prefix: &[u8]) -> Result<Vec<bytes::Bytes>, StateError> {
    let mut ids = Vec::new();
    state.each(prefix, |at, _| {
        ids.push(bytes::Bytes::copy_from_slice(&at[prefix.len()..]));
        Ok(())
    })?;
    Ok(ids)
}

/// Fails unless the signer's access key is valid at `now_ms` and still has the same secret.
pub(crate) fn check_s3_signer(state: &State<'_>, signer: &wire::S3Signer, now_ms: u64) -> Result<(), Failure> {
    let id = AccessKeyId::from_wire(&signer.key_id).map_err(Refusal::from)?;
    let found = find_secret(state, id, now_ms)?;
    let Some(key) = found.key.filter(|_| found.secret_version == signer.secret_version) else {
        let why = format!("the S3 secret of access key {id} was replaced or removed");
        return Err(Refusal::NotAuthenticated { why }.into());
    };
    Ok(check_valid(id, &key, now_ms)?)
}
