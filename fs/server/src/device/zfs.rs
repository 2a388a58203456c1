//! The pool of a ZFS dataset, and its devices. `zpool` would need `/dev/zfs`, and sysfs does not describe pools.

use std::io;
use std::path::PathBuf;

use procfs_core::process::MountInfo;

use super::block::BlockDevices;

/// Returns the pool of the file system `number` if that is ZFS. `mounts` has the format of `/proc/self/mountinfo`.
pub(super) fn pool_of(mounts: &str, number: &str) -> Option<String> {
    let mount =
        mounts.lines().filter_map(|line| MountInfo::from_line(line).ok()).find(|mount| mount.majmin == number)?;
    let dataset = mount.mount_source.filter(|_| mount.fs_type == "zfs")?;
    // The mount table escapes a space, and udev replaces it.
    dataset.split(['/', '@']).next().map(|pool| pool.replace(r"\040", "_"))
}

/// Returns the devices on which udev has found the label of `pool`. A former member counts until it is erased.
pub(super) fn devices(system: &BlockDevices, pool: &str) -> io::Result<Vec<PathBuf>> {
    let mut members = Vec::new();
    for device in system.all()? {
        if system.property(&device, "ID_FS_TYPE")?.as_deref() == Some("zfs_member")
            && system.property(&device, "ID_FS_LABEL")?.as_deref() == Some(pool)
        {
            members.push(device);
        }
    }
    Ok(members)
}
