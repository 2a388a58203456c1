//! Detects whether the kernel encrypts the files in a directory.

use std::path::Path;
use std::{fs, io};

use cairn_disk::if_exists;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use crate::wire::Encryption;

/// Prefixes of the ids that cryptsetup gives to encrypted devices. Its other devices only verify data.
const ENCRYPTED_DEVICE_IDS: [&str; 2] = ["CRYPT-LUKS", "CRYPT-PLAIN"];

#[doc(hidden)]
impl Encryption {
    /// Returns the encryption of new files in `directory`. Logs a failure, after which the encryption is unknown.
    #[must_use]
    pub fn of_directory(directory: &Path) -> Self {
        detect(directory).unwrap_or_else(|error| {
            tracing::warn!(%error, dir = %directory.display(), "cannot determine whether a directory is encrypted");
            Self::Unspecified
        })
    }

    /// Returns the encryption of a daemon with several directories, which is encrypted only if all of them are.
    #[must_use]
    pub fn weakest(parts: impl IntoIterator<Item = Self>) -> Self {
        parts.into_iter().min_by_key(|part| (*part != Self::None, part.is_encrypted())).unwrap_or_default()
    }

    /// Returns true if the data is known to be encrypted.
    #[must_use]
    pub fn is_encrypted(self) -> bool {
        matches!(self, Self::Fscrypt | Self::DmCrypt)
    }

    /// Returns the name in text and JSON output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "unknown",
            Self::None => "none",
            Self::Fscrypt => "fscrypt",
            Self::DmCrypt => "dm-crypt",
        }
    }
}

fn detect(directory: &Path) -> io::Result<Encryption> {
    let status = statx(CWD, directory, AtFlags::empty(), StatxFlags::empty())?;
    if status.stx_attributes.contains(StatxAttributes::ENCRYPTED) {
        return Ok(Encryption::Fscrypt);
    }
    let device = format!("/sys/dev/block/{}:{}", status.stx_dev_major, status.stx_dev_minor);
    Ok(if is_on_dm_crypt(Path::new(&device))? { Encryption::DmCrypt } else { Encryption::None })
}

/// Returns whether every write to `device`, a directory of sysfs, passes dm-crypt. LVM or RAID may be in between.
fn is_on_dm_crypt(device: &Path) -> io::Result<bool> {
    let id = if_exists(fs::read_to_string(device.join("dm/uuid")))?.unwrap_or_default();
    if ENCRYPTED_DEVICE_IDS.iter().any(|prefix| id.starts_with(prefix)) {
        return Ok(true);
    }
    if device.join("partition").try_exists()? {
        return is_on_dm_crypt(&device.join(".."));
    }
    let below = if_exists(fs::read_dir(device.join("slaves")))?.into_iter().flatten();
    let below = below.map(|entry| is_on_dm_crypt(&entry?.path())).collect::<io::Result<Vec<bool>>>()?;
    Ok(!below.is_empty() && !below.contains(&false))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{Encryption, is_on_dm_crypt};

    #[test]
    fn a_device_is_encrypted_only_if_all_devices_below_it_are() {
        let sysfs = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("luks/dm/uuid", "CRYPT-LUKS2-1-disk1"),
            ("integrity/dm/uuid", "CRYPT-INTEGRITY-disk1"),
            ("lvm/dm/uuid", "LVM-1"),
            ("lvm/slaves/a/dm/uuid", "CRYPT-LUKS1-1-a"),
            ("lvm/slaves/b/dm/uuid", "CRYPT-PLAIN-b"),
            ("raid/slaves/a/dm/uuid", "CRYPT-LUKS2-1-a"),
            ("raid/p1/partition", "1"),
            ("mixed/slaves/a/dm/uuid", "CRYPT-LUKS2-1-a"),
            ("mixed/slaves/sdb/size", "1"),
        ] {
            let path = sysfs.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let is_encrypted = |device: &str| is_on_dm_crypt(&sysfs.path().join(device)).unwrap();
        assert_eq!(["luks", "lvm", "raid/p1"].map(is_encrypted), [true; 3]);
        assert_eq!(["integrity", "mixed", "absent"].map(is_encrypted), [false; 3]);
    }

    #[test]
    fn one_unencrypted_directory_makes_a_daemon_unencrypted() {
        use Encryption::{DmCrypt, Fscrypt, None, Unspecified};
        assert_eq!(Encryption::weakest([Fscrypt, Unspecified, None]), None);
        assert_eq!(Encryption::weakest([Fscrypt, Unspecified]), Unspecified);
        assert!(Encryption::weakest([Fscrypt, DmCrypt]).is_encrypted());
    }
}
