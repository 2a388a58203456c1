//! The flags that override the server's configuration file.

use std::path::PathBuf;

use cairn_master::plan::ChunkCounts;
use cairn_proto::values;
use cairn_proto::wire::Label;
use cairn_server::{ConfigOverrides, HostList, PoolFlag};
use clap::Args;

/// The value of one `--locality`. Without an alias, clap would read the inner `Vec` as a group of values.
type Labels = Vec<Label>;

/// The settings that can be given on the command line.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(super) struct ConfigFlags {
    /// One directory for each disk; at the first start they must be empty. Masters prefer the first ones
    #[arg(value_name = "DISK")]
    disks: Vec<PathBuf>,

    /// Comma-separated names or IP addresses of the hosts; for a new cluster, all of them in the same order on each
    /// [default: only this host]
    #[arg(long, value_name = "LIST")]
    hosts: Option<HostList>,

    /// This host's entry in the list; with install, also a new name or address for it [default: the entry that has an address of this host]
    #[arg(long, value_name = "HOST")]
    host: Option<String>,

    /// Directory with the credentials from `cairn security init`
    #[arg(long, value_name = "DIR")]
    security: Option<PathBuf>,

    /// Serve every local user, and allow a non-loopback address, without encryption or authentication
    #[arg(long)]
    insecure: bool,

    /// Encrypt new disks with the key in this file, from `openssl rand -hex 64`. Losing the key loses their data
    #[arg(long, value_name = "FILE")]
    encryption_key: Option<PathBuf>,

    /// Data and code chunks of a new cluster [default: chosen to fit the hosts and disks]
    #[arg(long, value_name = "N+M")]
    layout: Option<ChunkCounts>,

    /// Also run an S3 gateway, on port 9000. It listens only on loopback, unless --insecure is given or the
    /// configuration file names a certificate
    #[arg(long)]
    s3: bool,

    /// Also serve the web console, on port 9001 of the S3 gateway's address; needs --s3
    #[arg(long)]
    console: bool,

    /// Leave idle disks without a master alone, so that they can spin down. A failure then shows only at the next use,
    /// or at a probe every 12 hours
    #[arg(long)]
    disk_sleep: bool,

    /// Keep the masters of this host on DISK, such as an SSD, as far as possible; repeat for each such disk
    #[arg(long = "master-disk", value_name = "DISK")]
    master_disks: Vec<PathBuf>,

    /// Put the new disk DISK into the pool NAME; repeat for each such disk. Without DISK, all other new disks of this
    /// host; see `cairn placement`
    #[arg(long = "pool", value_name = "NAME[=DISK]")]
    pools: Vec<PoolFlag>,

    /// The site or rack of this host (key=value, widest first); data and masters spread over them
    #[arg(long, value_name = "LABELS", value_parser = values::labels)]
    locality: Vec<Labels>,

    /// First port of a block of 200; the master listens on the next port [default: 7000]
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
}

impl From<ConfigFlags> for ConfigOverrides {
    fn from(flags: ConfigFlags) -> Self {
        Self {
            disks: flags.disks,
            hosts: flags.hosts,
            host: flags.host,
            security: flags.security,
            insecure: flags.insecure,
            encryption_key: flags.encryption_key,
            layout: flags.layout,
            s3: flags.s3,
            console: flags.console,
            disk_sleep: flags.disk_sleep,
            master_disks: flags.master_disks,
            pools: flags.pools,
            base_port: flags.base_port,
            locality: flags.locality.concat(),
        }
    }
}
