//! Attempts of a tenant to read files, which are recorded with the result that its rights require.

use cairn_proto::ids::BlobId;
use cairn_proto::wire::look_up_request::Target;

use super::client::{Client, EXIT_NOT_FOUND, Recorded};
use super::clock::Time;
use super::event::{Access, Event, Place, Route, TenantAccess};
use super::tenant::{TENANTS_PREFIX, Tenant, can_look_up};
use crate::status::ListedKey;

/// Records whether an attempt that began at `start` succeeded.
pub(super) fn record(client: &Client, tenant: Tenant, key: &str, route: Route, start: Time, succeeded: bool) {
    let (key, span) = (key.to_owned(), client.clock().since(start));
    client.record(&Event::TenantAccess(TenantAccess { key, tenant: tenant.0, route, span, succeeded }));
}

/// Makes `tenant` look up a file by its key and by its blob id.
pub(super) fn look_up(client: &Client, tenant: Tenant, file: &ListedKey) {
    let environment = client.environment();
    let access_key = tenant.access_key(environment.access_key.as_ref().expect("tenants need credentials"));
    let blob: BlobId = file.uuid.parse().expect("`cairn ls` prints valid blob ids");
    for (route, target) in [(Route::Key, Target::Key(file.key.clone())), (Route::BlobId, Target::Blob(blob.to_wire()))]
    {
        let start = client.clock().now();
        if let Some(succeeded) = can_look_up(&environment.masters, &access_key, target) {
            record(client, tenant, &file.key, route, start, succeeded);
        }
    }
}

/// Lists the keys under `prefix` as the administrator.
pub(super) fn list(client: &Client, prefix: &str) -> Recorded<Vec<ListedKey>> {
    let target = client.target(Place::CommandLine, prefix, Access::Read)?;
    Ok(target.command(&["ls", "--json", &format!("{prefix}*")], &[EXIT_NOT_FOUND])?.json_lines())
}

/// Deletes all keys of both tenants.
pub(super) fn delete_all(client: &Client) -> Recorded {
    let files = list(client, TENANTS_PREFIX)?;
    if files.is_empty() {
        return Ok(());
    }
    // A marker can be deleted only after the keys below it.
    let arguments: Vec<&str> =
        ["rm", "-f"].into_iter().chain(files.iter().rev().map(|file| file.key.as_str())).collect();
    client.target(Place::CommandLine, TENANTS_PREFIX, Access::Write)?.command(&arguments, &[]).map(drop)
}
