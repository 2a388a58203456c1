//! The check that binds a backup directory to one cluster, so that another cluster cannot displace its backups.

use std::fs;
use std::io::Write;

use cairn_client::Client;
use cairn_disk::{AtomicFile, if_exists, sync_dir};
use cairn_proto::ids::ClusterId;

use super::copier::LIST_PAGE_SIZE;
use crate::directory::BackupDirectory;
use crate::error::BackupError;
use crate::list::reader::ListInfo;
use crate::scope::Scope;

/// Name of the file that holds the id of the owning cluster.
const OWNER_FILE: &str = "cluster";

/// Records `cluster` as the owner of the directory. Fails if the directory holds backups of another or an unknown
/// cluster, unless `switch_to` names `cluster`.
pub(super) async fn claim(
    directory: &BackupDirectory,
    client: &Client,
    cluster: ClusterId,
    scope: &Scope,
    switch_to: Option<ClusterId>,
) -> Result<(), BackupError> {
    if let Some(named) = switch_to.filter(|named| *named != cluster) {
        return Err(directory.error(format!(
            "--switch-to names cluster {named}, but the masters belong to cluster {cluster}; check --masters"
        )));
    }
    let recorded = recorded_owner(directory)?;
    if recorded == Some(cluster) {
        return Ok(());
    }
    if switch_to.is_none() {
        let lists = directory.lists()?;
        let from_lists = || lists.iter().find_map(|list| ListInfo::read(list).header?.cluster.parse().ok());
        let refuse = |fault: String| {
            directory.error(format!(
                "{fault}; nothing was changed. Use another directory, or restore the files first and then continue \
                 here with --switch-to {cluster}"
            ))
        };
        let has_blobs = directory.has_blobs()?;
        match recorded.or_else(from_lists) {
            Some(owner) if owner != cluster && (has_blobs || !lists.is_empty()) => {
                return Err(refuse(format!("the directory holds backups of another cluster, {owner}")));
            }
            None if has_blobs && !shares_a_blob(directory, client, scope).await? => {
                return Err(refuse(
                    "the backups may belong to another cluster: none of their blobs is in this cluster".into(),
                ));
            }
            _ => {}
        }
    }
    record_owner(directory, cluster)
}

/// Reads the owning cluster's id. Returns `None` if the owner file is missing or damaged; the caller then uses the list
/// headers.
fn recorded_owner(directory: &BackupDirectory) -> Result<Option<ClusterId>, BackupError> {
    let path = directory.root().join(OWNER_FILE);
    let bytes = if_exists(fs::read(&path)).map_err(BackupError::file("read", path))?;
    Ok(bytes.and_then(|bytes| String::from_utf8_lossy(&bytes).trim().parse().ok()))
}

fn record_owner(directory: &BackupDirectory, cluster: ClusterId) -> Result<(), BackupError> {
    let path = directory.root().join(OWNER_FILE);
    let write = || {
        let mut draft = AtomicFile::create(&path)?;
        writeln!(draft, "{cluster}")?;
        draft.as_file().sync_all()?;
        draft.publish()?;
        sync_dir(directory.root())
    };
    write().map_err(BackupError::file("write", &path))
}

/// Returns true if the directory has a copy of one of the cluster's blobs. Blob ids are unique and a restore assigns
/// new ones, so such a copy came from this cluster.
async fn shares_a_blob(directory: &BackupDirectory, client: &Client, scope: &Scope) -> Result<bool, BackupError> {
    let mut after = None;
    loop {
        let page = client.list(&scope.pattern(), after.as_ref(), LIST_PAGE_SIZE).await?;
        if page.keys.iter().any(|(_, entry)| directory.blob(&entry.blob.to_string()).exists()) {
            return Ok(true);
        }
        after = page.continue_after;
        if after.is_none() {
            return Ok(false);
        }
    }
}
