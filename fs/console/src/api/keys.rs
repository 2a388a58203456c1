//! Lists, creates, rotates and disables access keys.
//!
//! A change that gives access asks for the user's secret again, so that a stolen token cannot outlast its expiry.

use cairn_proto::ids::{AccessKeyId, BlobId};
use cairn_proto::records::ChangeTime;
use cairn_proto::security::Peer;
use cairn_proto::wire::{AccessKey, ListAccessKeysResponse};
use rand::distr::{Alphanumeric, SampleString};
use serde::Deserialize;
use serde_json::{Value, json};

use super::grant::Grant;
use crate::accounts::wrong_secret;
use crate::call::{Call, User};
use crate::error::{Code, Result};
use crate::input;
use crate::reply::{self, Reply};

/// Length of a secret, as at AWS.
const SECRET_CHARACTERS: usize = 40;

pub(crate) async fn list(Call { shared, user, input, .. }: Call) -> Reply {
    input.parameters([])?;
    let listing = user.client.access_key_listing().await?;
    let lines = listing.keys.iter().filter_map(|key| {
        let id = AccessKeyId::from_wire(&key.id).ok()?;
        // Both kinds of id begin with their time.
        let created_ms = ChangeTime::of_blob(BlobId::from_bytes(*id.as_bytes())).0 / 1_000_000;
        Some(json!({
            "id": id.to_string(),
            "s3_id": s3_id(&listing, id),
            "name": key.name,
            "administrator": key.administrator,
            "disabled": key.disabled,
            "expired": key.is_expired(listing.now_ms),
            "expires_at_ms": key.expiry_ms(),
            "created_ms": (id != Peer::ADMINISTRATOR_KEY).then_some(created_ms),
            "has_secret": listing.ids_with_s3_secret.contains(&key.id),
            "declared": shared.accounts.is_declared(&s3_id(&listing, id)),
            "of_gateway": shared.accounts.is_gateway(id),
            "grants": Grant::all_of(key),
        }))
    });
    Ok(reply::json(&json!({"keys": lines.collect::<Value>()})))
}

/// Returns the id by which S3 clients name an access key.
fn s3_id(listing: &ListAccessKeysResponse, id: AccessKeyId) -> String {
    let imported = listing.imported_ids.iter().find(|imported| imported.id == id.as_bytes()[..]);
    imported.map_or_else(|| id.to_string(), |imported| imported.imported_id.clone())
}

fn find(listing: &ListAccessKeysResponse, id: AccessKeyId) -> Result<AccessKey> {
    let key = listing.keys.iter().find(|key| key.id == id.as_bytes()[..]).cloned();
    key.ok_or_else(|| Code::NotFound.because("the access key does not exist; reload the page"))
}

async fn confirm(call: &Call, secret: &str) -> Result<()> {
    let id = call.user.account.id.to_string();
    let confirmed = call.shared.accounts.check_secret(&call.visitor, &id, secret).await?;
    // Another access key can have this id as its name.
    if confirmed.id == call.user.account.id { Ok(()) } else { Err(wrong_secret()) }
}

async fn issue_secret(user: &User, id: AccessKeyId, s3_id: &str) -> Reply {
    // This generator is cryptographically secure.
    let secret = Alphanumeric.sample_string(&mut rand::rng(), SECRET_CHARACTERS);
    user.client.set_s3_secret(id, Some(&secret)).await?;
    Ok(reply::json(&json!({"id": id.to_string(), "s3_id": s3_id, "secret": secret})))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewKey {
    name: String,
    administrator: Option<bool>,
    grants: Option<Vec<Grant>>,
    expires_at_ms: Option<u64>,
    confirm: String,
}

pub(crate) async fn create(mut call: Call) -> Reply {
    let NewKey { name, administrator, grants, expires_at_ms, confirm: secret } = call.input.document().await?;
    confirm(&call, &secret).await?;
    // Commands select an access key by its name.
    if call.user.client.access_keys().await?.iter().any(|other| other.name == name && !other.disabled) {
        return Err(Code::Exists.because("an access key has this name; choose another name, or rotate that key"));
    }
    let (id, administrator) = (AccessKeyId::generate(), administrator.unwrap_or(false));
    let grants: Vec<cairn_proto::wire::Grant> =
        grants.into_iter().flatten().map(TryInto::try_into).collect::<Result<_>>()?;
    if !administrator && grants.iter().all(|grant| grant.rights_text().is_empty()) {
        return Err(Code::Invalid.because("the access key would have no rights; add some"));
    }
    let key = AccessKey { id: id.to_wire(), name, grants, administrator, expires_at_ms, ..AccessKey::default() };
    call.user.client.put_access_key(key).await?;
    issue_secret(&call.user, id, &id.to_string()).await.map_err(|error| {
        let done = "the access key was created, but has no usable secret yet; add or rotate one in its menu";
        Code::Changed.because(format!("{done}; {}", error.message))
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rotation {
    id: String,
    confirm: String,
}

pub(crate) async fn rotate(mut call: Call) -> Reply {
    let Rotation { id, confirm: secret } = call.input.document().await?;
    confirm(&call, &secret).await?;
    let (id, listing) = (input::parsed("id", &id)?, call.user.client.access_key_listing().await?);
    find(&listing, id)?;
    let s3_id = s3_id(&listing, id);
    if call.shared.accounts.is_declared(&s3_id) {
        return Err(Code::Refused.because(
            "the gateway's configuration declares this access key, and would restore the old secret at its next \
             start; change its secret_file and restart the gateways, or disable the key",
        ));
    }
    issue_secret(&call.user, id, &s3_id).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StateChange {
    id: String,
    disabled: bool,
    /// The new expiry, or 0 for none. Without it, the expiry stays.
    expires_at_ms: Option<u64>,
    confirm: Option<String>,
}

pub(crate) async fn set_disabled(mut call: Call) -> Reply {
    let StateChange { id, disabled, expires_at_ms, confirm: secret } = call.input.document().await?;
    if !disabled || expires_at_ms.is_some() {
        confirm(&call, &input::required("confirm", secret)?).await?;
    }
    let id = input::parsed("id", &id)?;
    let key = find(&call.user.client.access_key_listing().await?, id)?;
    if disabled && call.shared.accounts.is_gateway(id) {
        return Err(Code::Refused.because(
            "this gateway uses that access key, and would stop working; give it another one first, or use cairn \
             access-key disable",
        ));
    }
    call.user.client.put_access_key(AccessKey { disabled, expires_at_ms, ..key }).await?;
    Ok(reply::done())
}
