use cairn_client::Client;
use cairn_master::format_time;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::Peer;
use cairn_proto::wire::{AccessKey, ClientStatus, Grant, ListAccessKeysResponse};
use cairn_report::{ExitStatus, Failure, escape, id_text};
use clap::Args;
use serde::Serialize;

use super::expiry::Expiry;
use crate::connection::ClusterArguments;
use crate::names::prefix_text;
use crate::output::{console, plain_table};

/// Maximum number of clients that a warning names.
const MAX_NAMED_CLIENTS: usize = 10;

/// Arguments of `cairn access-key list`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn access-key list")]
pub(crate) struct ListArguments {
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// Arguments shared by `cairn access-key disable` and `cairn access-key enable`.
#[derive(Debug, Args)]
pub(crate) struct ChangeArguments {
    /// Name or id of the access key; administrator.cairn for the credentials in administrator.pem
    pub(super) name: String,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// Arguments of `cairn access-key enable`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn access-key enable web\n  cairn access-key enable web --expires 90d")]
pub(crate) struct EnableArguments {
    #[command(flatten)]
    pub(super) key: ChangeArguments,

    /// New expiry of the access key: a duration (90d), a date in UTC (2031-05-01), or never [default: unchanged]
    #[arg(long, value_name = "WHEN")]
    expires: Option<Expiry>,
}

/// An access key in the output of `cairn access-key list --json`.
#[derive(Debug, Serialize)]
#[allow(clippy::struct_excessive_bools, reason = "each is a field of the JSON output")]
struct KeyLine {
    id: String,
    name: String,
    /// Permissions and prefix of each grant, such as `read,list photos/`.
    grants: Vec<String>,
    administrator: bool,
    disabled: bool,
    /// Expiry in milliseconds since the Unix epoch; null if the access key never expires.
    expires_at_ms: Option<u64>,
    expired: bool,
    has_s3_secret: bool,
    /// The further id by which S3 clients name an imported access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    imported_id: Option<String>,
    /// A recovery of the masters has disabled the access key.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    suspended: bool,
    /// Only the gateways that declare the access key accept its S3 secret.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    declared: bool,
}

impl KeyLine {
    fn of(key: &AccessKey, listing: &ListAccessKeysResponse) -> Self {
        Self {
            id: key_id(key),
            name: key.name.clone(),
            grants: key.grants.iter().map(grant_text).collect(),
            administrator: key.administrator,
            disabled: key.disabled,
            suspended: key.is_suspended,
            declared: listing.ids_with_declared_secret.contains(&key.id),
            expires_at_ms: key.expiry_ms(),
            expired: key.is_expired(listing.now_ms),
            has_s3_secret: listing.ids_with_s3_secret.contains(&key.id),
            imported_id: listing.imported_ids.iter().find(|one| one.id == key.id).map(|one| one.imported_id.clone()),
        }
    }
}

fn key_id(key: &AccessKey) -> String {
    id_text(AccessKeyId::from_wire(&key.id))
}

fn grant_text(grant: &Grant) -> String {
    let prefix = if grant.prefix.is_empty() { "every key" } else { &grant.prefix };
    format!("{} {prefix}", grant.rights_text())
}

/// Quotes the prefix in a formatted grant for display on a terminal.
fn quote_prefix(grant: &str) -> String {
    match grant.split_once(' ') {
        Some((rights, prefix)) if prefix != "every key" => format!("{rights} {}", console::name(&prefix_text(prefix))),
        _ => grant.to_owned(),
    }
}

impl ListArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let listing =
            self.cluster.with_client("access-key list", async |client| client.access_key_listing().await).await?;
        let lines: Vec<KeyLine> = listing.keys.iter().map(|key| KeyLine::of(key, &listing)).collect();
        if self.json {
            lines.iter().try_for_each(console::json)?;
            return Ok(ExitStatus::Done);
        }
        let mut table = plain_table(&["NAME", "PERMISSIONS", "STATE", "ID", "EXPIRES", "S3"]);
        for line in lines {
            let may = if line.administrator {
                "everything".to_owned()
            } else {
                line.grants.iter().map(|grant| quote_prefix(grant)).collect::<Vec<_>>().join("; ")
            };
            let state = match (line.expired, line.disabled) {
                (true, _) => "expired",
                (false, true) if line.suspended => "suspended",
                (false, true) => "disabled",
                (false, false) => "enabled",
            };
            let expires = line.expires_at_ms.map_or_else(|| "never".to_owned(), format_time);
            let s3 = if line.has_s3_secret { line.imported_id.as_deref().unwrap_or("yes") } else { "no" };
            let s3 = if line.declared { format!("{s3} (where declared)") } else { s3.to_owned() };
            table.add_row([console::name(&line.name).into_owned(), may, state.to_owned(), line.id, expires, s3]);
        }
        console::line(table.trim_fmt())?;
        Ok(ExitStatus::Done)
    }
}

impl ChangeArguments {
    pub(crate) async fn disable(self) -> Result<ExitStatus, Failure> {
        self.change(true, None).await
    }

    async fn change(self, disabled: bool, expires: Option<Expiry>) -> Result<ExitStatus, Failure> {
        let change = async |client: &Client| -> Result<AccessKey, Failure> {
            let mut key = AccessKey { disabled, ..find(client, &self.name).await? };
            if let Some(expiry) = expires {
                key.expires_at_ms = Some(expiry.resolve(client).await?);
            }
            // This client may lose its own rights with the change.
            let users = if disabled { running_users(client, &key).await } else { None };
            client.put_access_key(key.clone()).await?;
            if let Some(users) = users {
                console::warning(format_args!("these clients use the access key, and stop working: {users}"));
            }
            Ok(key)
        };
        let key = self.cluster.with_client("access-key", change).await?;
        let state = if disabled { "disabled" } else { "enabled" };
        let until = key.expiry_ms().filter(|_| !disabled).map(|at_ms| format!(" until {}", format_time(at_ms)));
        console::line(format_args!("{} ({}) is {state}{}", key.name, key_id(&key), until.unwrap_or_default()))?;
        Ok(ExitStatus::Done)
    }
}

/// Describes the first other clients that are connected with `key`, if there are any.
async fn running_users(client: &Client, key: &AccessKey) -> Option<String> {
    let id = AccessKeyId::from_wire(&key.id).ok()?;
    let identity = if id == Peer::ADMINISTRATOR_KEY { Peer::Administrator } else { Peer::Key(id) }.name()?;
    // A revocation must not depend on this listing.
    let clients =
        client.clients().await.inspect_err(|error| tracing::debug!(%error, "cannot list the clients")).ok()?;
    let own = client.session_ids().borrow().map(|session| session.0);
    let mut users = clients.iter().filter(|user| user.identity == identity && Some(user.session) != own);
    let describe = |user: &ClientStatus| format!("{} on {}", escape(&user.purpose, &[]), console::name(&user.host));
    let named: Vec<String> = users.by_ref().take(MAX_NAMED_CLIENTS).map(describe).collect();
    let more = if users.next().is_some() { " and others" } else { "" };
    (!named.is_empty()).then(|| format!("{}{more}", named.join(", ")))
}

impl EnableArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        self.key.change(false, self.expires).await
    }
}

/// Finds an access key by name or id, preferring enabled or suspended access keys if several share the name. Fails unless exactly
/// one matches.
pub(crate) async fn find(client: &Client, name: &str) -> Result<AccessKey, Failure> {
    let mut named = client.access_keys().await?;
    let initial = AccessKey::of_initial_administrator();
    if named.iter().all(|key| key.id != initial.id) {
        named.push(initial);
    }
    named.retain(|key| key.name == name || key_id(key) == name);
    let is_current = |key: &AccessKey| !key.disabled || key.is_suspended;
    if named.iter().any(is_current) {
        named.retain(is_current);
    }
    let unknown = |why| Failure::new(ExitStatus::NotFound, why);
    match named.len() {
        1 => Ok(named.remove(0)),
        0 if name.starts_with("administrator") => Err(unknown(format!(
            "no access key {name:?}; the credentials in administrator.pem are called administrator.cairn"
        ))),
        0 => Err(unknown(format!("no access key {name:?}; see cairn access-key list"))),
        _ => {
            let ids = named.iter().map(key_id).collect::<Vec<_>>().join(", ");
            Err(unknown(format!("several access keys are named {name:?}; specify one of their ids: {ids}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::AccessKeyId;
    use cairn_proto::wire::{AccessKey, Grant, ListAccessKeysResponse};

    use super::KeyLine;

    #[test]
    fn json_fields_are_stable() {
        let grant = Grant { prefix: "photos/".to_owned(), read: true, list: true, ..Grant::default() };
        let key = AccessKey {
            id: AccessKeyId::from_bytes([1; 16]).to_wire(),
            name: "web".to_owned(),
            grants: vec![grant, Grant { write: true, ..Grant::default() }],
            ..AccessKey::default()
        };
        let listing = ListAccessKeysResponse { ids_with_s3_secret: vec![key.id.clone()], ..Default::default() };
        assert_eq!(
            serde_json::to_string(&KeyLine::of(&key, &listing)).unwrap(),
            concat!(
                r#"{"id":"01010101-0101-0101-0101-010101010101","name":"web","#,
                r#""grants":["read,list photos/","write every key"],"administrator":false,"disabled":false,"#,
                r#""expires_at_ms":null,"expired":false,"has_s3_secret":true}"#
            )
        );
    }
}
