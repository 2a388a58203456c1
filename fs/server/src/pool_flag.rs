//! The flag that declares the pool of a server's disks.

use std::path::PathBuf;
use std::str::FromStr;

use cairn_proto::records::Pool;

/// The value of one `--pool`: `NAME=DISK`, or `NAME` for the disks that no such value names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolFlag {
    pub(crate) pool: Pool,
    pub(crate) disk: Option<PathBuf>,
}

impl FromStr for PoolFlag {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, disk) = text.split_once('=').map_or((text, None), |(name, disk)| (name, Some(disk)));
        if disk == Some("") || name.contains('/') {
            return Err("write NAME=DISK, as in fast=/mnt/ssd1, or only NAME for all disks of this host".to_owned());
        }
        Ok(Self { pool: name.parse::<Pool>().map_err(|error| error.to_string())?, disk: disk.map(PathBuf::from) })
    }
}
