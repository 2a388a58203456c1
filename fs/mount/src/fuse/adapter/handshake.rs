use std::time::Duration;

use fuser::{InitFlags, KernelConfig};

use crate::fuse::kernel_timeout::KernelTimeout;

/// The maximum size of a WRITE request.
const WRITE_LIMIT_BYTES: u32 = 1 << 20;
/// The maximum number of background requests in flight. The writeback of a mapping waits during an outage, and once it
/// reaches this limit, the kernel sends no cached read and no release of any file.
const BACKGROUND_REQUESTS: u16 = u16::MAX;
/// The number of background requests at which the kernel postpones the read-ahead and writeback that no call waits for.
const CONGESTION_REQUESTS: u16 = 96;

/// The optional capabilities to request from the kernel. The writeback cache is omitted because it merges writes and
/// hides their errors. Parallel direct I/O is omitted because the parts of a large append could arrive out of order.
/// The cache of symbolic links is omitted because the mount must check each link that a path walk follows.
const CAPABILITIES: [InitFlags; 9] = [
    InitFlags::FUSE_POSIX_LOCKS,
    InitFlags::FUSE_FLOCK_LOCKS,
    InitFlags::FUSE_ATOMIC_O_TRUNC,
    InitFlags::FUSE_HANDLE_KILLPRIV_V2,
    InitFlags::FUSE_DO_READDIRPLUS,
    InitFlags::FUSE_READDIRPLUS_AUTO,
    InitFlags::FUSE_PARALLEL_DIROPS,
    InitFlags::FUSE_MAX_PAGES,
    InitFlags::FUSE_EXPLICIT_INVAL_DATA,
];

/// The capability that allows `mmap` with direct I/O. Kernels that have it also drop the cached pages that a direct
/// write overlaps.
const DIRECT_IO_MMAP: InitFlags = InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP;

/// Negotiates capabilities and limits with the kernel. A missing capability only costs performance. Returns true if
/// handles may bypass the page cache.
pub(super) fn negotiate(config: &mut KernelConfig, timeout: KernelTimeout) -> bool {
    for capability in CAPABILITIES {
        if let Err(missing) = config.add_capabilities(capability) {
            tracing::info!(missing = %capability_names(missing), "the kernel does not support an optional FUSE capability");
        }
    }
    // The parts of a large direct write must arrive in order, and a short write must not become EIO.
    config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
    let refused = [
        config.set_max_write(WRITE_LIMIT_BYTES).err(),
        config.set_max_background(BACKGROUND_REQUESTS).err().map(u32::from),
        config.set_congestion_threshold(CONGESTION_REQUESTS).err().map(u32::from),
    ];
    for nearest in refused.into_iter().flatten() {
        tracing::info!(nearest, "the kernel rejected a FUSE limit; using the default");
    }
    if config.set_time_granularity(Duration::from_nanos(1)).is_err() {
        tracing::info!("the kernel does not support nanosecond timestamps");
    }
    if let Some(requested) = timeout.to_request()
        && config.set_request_timeout(requested).is_err()
    {
        tracing::warn!("cannot override fs.fuse.default_request_timeout; set it to 0, or a long wait ends the mount");
    }
    let bypasses = config.add_capabilities(DIRECT_IO_MMAP).is_ok();
    if !bypasses {
        tracing::info!("this kernel cannot map files that bypass the page cache, so most writes use the cache");
    }
    bypasses
}

fn capability_names(capabilities: InitFlags) -> String {
    capabilities.iter_names().map(|(name, _)| name).collect::<Vec<_>>().join(", ")
}
