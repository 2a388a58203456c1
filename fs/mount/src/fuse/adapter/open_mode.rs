//! The flags of an open.

use fuser::{OpenAccMode, OpenFlags};

use crate::filesystem::OpenMode;

/// Converts open flags to an [`OpenMode`]. `bypasses` is true if the kernel keeps mappings consistent with writes that
/// bypass the page cache.
pub(super) fn open_mode(flags: OpenFlags, bypasses: bool, caller: u32) -> OpenMode {
    OpenMode {
        writes: flags.acc_mode() != OpenAccMode::O_RDONLY,
        prefers_bypass: bypasses && flags.acc_mode() != OpenAccMode::O_RDWR,
        appends: flags.0 & nix::libc::O_APPEND != 0,
        truncates: flags.0 & nix::libc::O_TRUNC != 0,
        is_exclusive: flags.0 & nix::libc::O_EXCL != 0,
        caller,
    }
}

#[cfg(test)]
mod tests {
    use fuser::OpenFlags;
    use nix::libc::{O_RDWR, O_WRONLY};

    use super::open_mode;

    #[test]
    fn write_only_open_uses_page_cache_unless_kernel_can_bypass_it() {
        let prefers_bypass = |flags, bypasses| open_mode(OpenFlags(flags), bypasses, 1).prefers_bypass;
        assert!(prefers_bypass(O_WRONLY, true) && !prefers_bypass(O_WRONLY, false) && !prefers_bypass(O_RDWR, true));
    }
}
