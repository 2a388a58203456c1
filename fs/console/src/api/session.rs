//! Signing in, and the facts about the cluster that every user gets.

use std::time::Duration;

use cairn_health::lacks_space_for_history;
use cairn_proto::security::AUDIT_TARGET;
use cairn_proto::wire::StatusScope;
use http::header::ORIGIN;
use serde::Deserialize;
use serde_json::json;

use super::grant::Grant;
use crate::call::{Call, Visit};
use crate::clock::{now_ms, whole_ms};
use crate::error::Code;
use crate::reply::{self, Reply};
use crate::token::Purpose;

const TOKEN_LIFETIME: Duration = Duration::from_hours(8);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Credentials {
    /// The S3 id or the name of the access key.
    id: String,
    secret: String,
}

pub(crate) async fn sign_in(Visit { shared, visitor, headers, mut input }: Visit) -> Reply {
    // Any page may send a form here. It could not read the token, but could use up the attempts of this address.
    if headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin") {
        return Err(Code::Denied.because("sign in on the console's own page"));
    }
    if shared.s3.public_url.as_ref().is_some_and(|url| headers.get(ORIGIN).is_some_and(|origin| origin == url)) {
        return Err(Code::Denied.because(
            "the console has the address of public_url, where a stored page could read your token; serve it under \
             another host name or port",
        ));
    }
    let Credentials { id, secret } = input.document().await?;
    let account = shared.accounts.check_secret(&visitor, &id, &secret).await?;
    let by = visitor.requester(Some(account.id));
    let (identity, address, name) = (by.identity(), by.address(), &account.key.name);
    tracing::info!(target: AUDIT_TARGET, identity, address, by = by.agent(), name, "signed in to the console");
    let expires_at_ms = now_ms() + whole_ms(TOKEN_LIFETIME);
    Ok(reply::json(&json!({"token": account.sign(Purpose::SignIn, expires_at_ms, ()), "expires_at_ms": expires_at_ms})))
}

pub(crate) async fn describe(Call { user, input, .. }: Call) -> Reply {
    input.parameters([])?;
    let status = user.client.status_for(StatusScope::Health).await?;
    let (history, key) = (status.history.unwrap_or_default(), &user.account.key);
    Ok(reply::json(&json!({
        "id": user.account.id.to_string(),
        "name": key.name,
        "administrator": key.administrator,
        "grants": Grant::all_of(key),
        "expires_at_ms": user.expires_at_ms,
        "now_ms": now_ms(),
        "version": cairn_proto::build_version(),
        "history_ms": history.period_ms,
        "history_oldest_ms": history.oldest_ms,
        "history_short": history.is_cut_short || lacks_space_for_history(&status, 0),
        "write_once": user.client.is_write_once().await?,
    })))
}

pub(crate) async fn overview(Call { user, input, .. }: Call) -> Reply {
    input.parameters([])?;
    let view = cairn_monitoring::overview(&user.client, user.account.key.administrator).await;
    Ok(reply::typed("application/json", view.into()))
}
