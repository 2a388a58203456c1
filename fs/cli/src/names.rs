//! The resolver, which turns every argument that names a stored file, directory, prefix or pattern into a cluster and
//! a key. No command reads such an argument in any other way.

mod host;
mod meaning;
mod name;
mod reading;
mod spelling;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cairn_client::{Client, ClientError};
use cairn_mount::filesystem::flat_names::escaped_key;
use cairn_mount::tree_names::{self, name_of, shadowed_name_of};
use cairn_proto::records::{DELIMITER, Key, prefix_pattern};
use cairn_report::{Failure, quote};
use cairn_undo::key_streams::entries;
use futures_util::TryStreamExt;

use self::host::{Host, Mount, ThisHost};
use self::meaning::{Meaning, Style};
use self::reading::{MountedPath, Reading};
use self::spelling::Spelling;
use crate::connection::ClusterArguments;
use crate::mount_description::MountOwner;

pub(crate) use meaning::{KEY_SCHEME, Role, prefix_text};
pub(crate) use name::{Name, PathStyle};

/// Resolves the only name of a command, and selects its cluster in `cluster`.
pub(crate) async fn resolve(cluster: &mut ClusterArguments, text: &str, role: Role) -> Result<Name, Failure> {
    resolve_or_here(cluster, Some(text), role).await
}

/// Like [`resolve`]. The default is the working directory in a mount, and all keys elsewhere.
pub(crate) async fn resolve_or_here(
    cluster: &mut ClusterArguments,
    text: Option<&str>,
    role: Role,
) -> Result<Name, Failure> {
    Ok(Box::pin(resolve_each(cluster, vec![(text, role)])).await?.remove(0))
}

/// Like [`resolve`], for an option that limits a command to a prefix. The default is all keys, even in a mount.
pub(crate) async fn resolve_scope(cluster: &mut ClusterArguments, text: Option<&str>) -> Result<Name, Failure> {
    if text.is_none() {
        cluster.check_default_cluster().await?;
    }
    resolve(cluster, text.unwrap_or(KEY_SCHEME), Role::Rule).await
}

/// Resolves the names of a command. Fails if one is refused, or if they are in different clusters.
pub(crate) async fn resolve_all(
    cluster: &mut ClusterArguments,
    texts: &[String],
    role: Role,
) -> Result<Vec<Name>, Failure> {
    Box::pin(resolve_each(cluster, texts.iter().map(|text| (Some(text.as_str()), role)).collect())).await
}

/// Like [`resolve_all`], for a source and a target.
pub(crate) async fn resolve_pair(
    cluster: &mut ClusterArguments,
    pair: [(&str, Role); 2],
) -> Result<(Name, Name), Failure> {
    let mut names = Box::pin(resolve_each(cluster, pair.map(|(text, role)| (Some(text), role)).into())).await?;
    Ok((names.remove(0), names.remove(0)))
}

/// Sends no request unless a path has a name that hides its key, or the addresses of its masters are unknown.
async fn resolve_each(
    cluster: &mut ClusterArguments,
    arguments: Vec<(Option<&str>, Role)>,
) -> Result<Vec<Name>, Failure> {
    let host: Arc<dyn Host> = Arc::new(ThisHost::new());
    let readings = arguments.iter().map(|(text, role)| reading::read(&*host, *text, *role));
    let readings: Vec<Reading> = readings.collect::<Result<_, _>>().map_err(Failure::usage)?;
    // A key is in the configured cluster, so no path beside it can select another one.
    let has_key = readings.iter().any(|reading| matches!(reading, Reading::Key { .. }));
    let (mut names, mut mounts) = (Vec::new(), Vec::<Arc<Mount>>::new());
    for ((text, role), reading) in arguments.into_iter().zip(readings) {
        let given = text.unwrap_or_default();
        let (meaning, spelling) = match reading {
            Reading::Key { start, rest, style } => {
                (Meaning::of_key(&start, &rest, role, style), Spelling::of_key(style, Arc::clone(&host)))
            }
            Reading::Path(mut path) => {
                if !mounts.iter().any(|known| Arc::ptr_eq(known, &path.mount)) {
                    select_cluster(cluster, &path, has_key || !mounts.is_empty()).await?;
                    mounts.push(Arc::clone(&path.mount));
                }
                let components = find_components(cluster, &mut path, role).await?;
                let meaning = path.meaning(&components, role);
                (meaning, Spelling::of_path(&path, &components, &*host, cluster.options_of_mount()))
            }
        };
        let meaning = meaning.map_err(|why| Failure::usage(format!("{} {why}", quote(given))))?;
        names.push(Name::new(given, meaning, spelling));
    }
    if let Some(name) = names.first().filter(|_| mounts.is_empty()) {
        cluster.select_invitation(name.prefix());
    }
    Ok(names)
}

/// Selects the cluster of the mount that has `path`. `is_fixed` says that another argument has selected one.
async fn select_cluster(cluster: &mut ClusterArguments, path: &MountedPath, is_fixed: bool) -> Result<(), Failure> {
    let Mount { root, description, .. } = &*path.mount;
    if cluster.route_through(description, root, &path.real)? {
        return Ok(());
    }
    if description.owner == MountOwner::Other {
        let root = root.display();
        return Err(Failure::usage(format!("the mount {root} belongs to another user; write {KEY_SCHEME}KEY")));
    }
    cluster.select_mount(description, is_fixed).await
}

/// Returns the part of the key for each name of `path`. On a flat mount, replaces an escaped name with its key.
async fn find_components(
    cluster: &ClusterArguments,
    path: &mut MountedPath,
    role: Role,
) -> Result<Vec<String>, Failure> {
    let mut directory = path.mount.description.prefix.clone();
    if !path.mount.description.directories
        && let Some(unescaped) = Key::try_from(path.rest.as_str()).ok().as_ref().and_then(escaped_key)
        && (path.is_literal || !role.is_wildcard(&path.rest))
    {
        // The mount hides an escaped key behind the key that has the text of its name.
        let plain = Key::try_from(format!("{directory}{}", path.rest))?;
        let is_plain = async |client: &Client| client.view().entry(&plain).await.map(|entry| entry.is_some());
        if !cluster.with_client("resolve", is_plain).await? {
            (path.rest, path.is_literal) = (unescaped.to_string(), true);
        }
    }
    let mut components = Vec::new();
    for name in path.names().map_err(Failure::usage)? {
        let unknown =
            || Failure::NotFound(format!("the mount has no {}; write its key as {KEY_SCHEME}KEY", quote(&name)));
        let component = match tree_names::parse(&name).ok_or_else(unknown)? {
            parsed if parsed.is_shortened => {
                let find = async |client: &Client| find_shortened(client, &directory, parsed.text, &name).await;
                cluster.with_client("resolve", find).await?.ok_or_else(unknown)?
            }
            parsed => parsed.text.to_owned(),
        };
        directory = format!("{directory}{component}{DELIMITER}");
        components.push(component);
    }
    Ok(components)
}

/// Returns the entry of `directory` that begins with `start`, and that a mount shortens to `name`.
async fn find_shortened(
    client: &Client,
    directory: &str,
    start: &str,
    name: &str,
) -> Result<Option<String>, ClientError> {
    let (view, pattern) = (client.view(), prefix_pattern(&format!("{directory}{start}")));
    let mut keys = entries(&view, &pattern);
    while let Some((key, _)) = keys.try_next().await? {
        let component = key.as_str()[directory.len()..].split(DELIMITER).next().unwrap_or_default();
        if name_of(component) == name || shadowed_name_of(component) == name {
            return Ok(Some(component.to_owned()));
        }
    }
    Ok(None)
}

/// Reads a prefix in a place that has no working directory, such as a line of fstab. Refuses one that could be a
/// directory or the start of names.
pub(crate) fn stored_prefix(text: &str) -> Result<String, String> {
    let (rest, style) = text.strip_prefix(KEY_SCHEME).map_or((text, Style::Plain), |rest| (rest, Style::Explicit));
    let meaning = Meaning::of_key("", rest, Role::Rule, style).map_err(|why| format!("{} {why}", quote(text)))?;
    let name = Name::new(text, meaning, Spelling::Literal);
    if name.has_directory_form() { Ok(name.prefix().to_owned()) } else { Err(name.both_spellings()) }
}
