//! The flags for the disk cache of a mount or a gateway.

use std::path::PathBuf;

use bytesize::ByteSize;
use cairn_proto::values;
use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct CacheArguments {
    /// Directory on a local disk in which data that was read is cached, also across restarts
    #[arg(long, value_name = "DIR")]
    pub(crate) cache_dir: Option<PathBuf>,

    /// Disk space for the cache directory; 0 disables it [default: 10GiB]
    #[arg(long, value_name = "SIZE", value_parser = values::capacity)]
    pub(crate) cache_dir_size: Option<ByteSize>,
}
