//! Detects a backup that is written into the cluster that it should protect.

use std::path::Path;

use cairn_client::Client;
use cairn_mount::fuse::mounted_at;
use cairn_proto::ids::ClusterId;
use cairn_report::Failure;

use crate::connection::{ClusterArguments, cluster_of};
use crate::mount_description::MountDescription;

/// A backup destination inside a Cairn mount.
pub(crate) struct MountedTarget {
    path: String,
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
        Some(Self { path: path.display().to_string(), cluster })
    }

    /// Returns the objection to a backup of the cluster `source`, unless the mount is known to show another cluster.
    pub(crate) fn objection(&self, source: ClusterId) -> Option<String> {
        let place = match self.cluster {
            Some(cluster) if cluster != source => return None,
            Some(_) => "a mount of the same cluster, so",
            None => "a Cairn mount; if that shows the same cluster,",
        };
        Some(format!("{} is in {place} the backup would be lost with the cluster; use storage outside it", self.path))
    }
}

/// Fails if `path` may be stored in the cluster of `client`.
pub(crate) async fn refuse_if_inside_cluster(client: &Client, path: &Path) -> Result<(), Failure> {
    let Some(target) = MountedTarget::find(path).await else { return Ok(()) };
    target.objection(cluster_of(client).await?).map_or(Ok(()), |why| Err(Failure::other(why)))
}
