//! Detects a backup that is written into the cluster that it should protect.

use std::path::{Path, PathBuf};

use cairn_client::Client;
use cairn_mount::fuse::mounted_at;
use cairn_proto::ids::ClusterId;
use cairn_report::Failure;

use crate::connection::{ClusterArguments, cluster_of};
use crate::mount_description::MountDescription;
use crate::output::console;

/// A backup destination inside a Cairn mount.
pub(crate) struct MountedTarget {
    /// The mount's cluster; `None` if the mount or its masters do not respond to this user.
    cluster: Option<ClusterId>,
}

impl MountedTarget {
    /// Returns `None` unless `path`, which need not exist, is inside a Cairn mount.
    pub(crate) async fn find(path: &Path) -> Option<Self> {
        let absolute = std::path::absolute(path).ok()?;
        let describe = move || {
            let real = absolute.ancestors().find_map(|existing| existing.canonicalize().ok())?;
            let mount = real.ancestors().find_map(|root| mounted_at(root).ok()?)?;
            mount.is_cairn().then(|| MountDescription::of(&mount))
        };
        let cluster = match cairn_proto::spawn_blocking(describe).await.ok()?? {
            Some(MountDescription { cluster: Some(id), .. }) => id.parse().ok(),
            Some(mount) => Box::pin(ClusterArguments::of_mount(mount).cluster_id()).await.ok(),
            None => None,
        };
        Some(Self { cluster })
    }

    /// Returns the objection to a backup of the cluster `source`, unless the mount is known to show another cluster.
    pub(crate) fn objection(&self, source: ClusterId) -> Option<&'static str> {
        match self.cluster {
            Some(cluster) if cluster != source => None,
            Some(_) => Some("it is in a mount of the same cluster, so the backup would be lost with the cluster"),
            None => Some("it is in a Cairn mount; if that shows the same cluster, the backup would be lost with it"),
        }
    }
}

/// Fails if `path` may be stored in the cluster of `client`.
pub(crate) async fn refuse_if_inside_cluster(client: &Client, path: &Path) -> Result<(), Failure> {
    let Some(target) = MountedTarget::find(path).await else { return Ok(()) };
    let refuse = |why| Failure::Backup { path: path.to_owned(), why: format!("{why}; use storage outside it") };
    target.objection(cluster_of(client).await?).map(refuse).map_or(Ok(()), Err)
}

/// Fails if a daemon would refuse to write backups to the directory of `setting`. `masters` and `access_key` reach
/// the daemon's cluster. Only warns if that does not respond, because it may not exist yet.
pub(crate) async fn check_setting(
    setting: &str,
    path: Option<&Path>,
    masters: Vec<String>,
    access_key: Option<PathBuf>,
) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    let Some(target) = MountedTarget::find(path).await else { return Ok(()) };
    let own = ClusterArguments::of_mount(MountDescription { masters, access_key, ..MountDescription::default() });
    let path = path.display();
    match Box::pin(own.cluster_id()).await.map(|cluster| target.objection(cluster)) {
        Ok(None) => {}
        Ok(Some(why)) => {
            return Err(Failure::usage(format!("cannot use {setting} {path}: {why}; use storage outside it")));
        }
        Err(error) => console::warning(format_args!(
            "{setting} {path} is in a Cairn mount, so every backup fails unless that shows another cluster; cannot \
             compare the clusters: {error}"
        )),
    }
    Ok(())
}
