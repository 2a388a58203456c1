/// The file type bits of a mode (`S_IFMT`).
const TYPE_BITS: u32 = 0o170_000;

/// The type of the file that a blob represents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u32)]
pub enum FileKind {
    /// A regular file, or the marker of a directory. Its stored mode has no type bits.
    Regular = 0,
    /// A symbolic link to the blob's contents (`S_IFLNK`).
    Symlink = 0o120_000,
    /// A named pipe (`S_IFIFO`). Its blob is empty.
    Fifo = 0o010_000,
    /// The name of a Unix socket (`S_IFSOCK`). Its blob is empty.
    Socket = 0o140_000,
}

impl FileKind {
    /// Returns the type in `mode`. A type that cannot be stored counts as regular.
    #[must_use]
    pub const fn of_mode(mode: u32) -> Self {
        match mode & TYPE_BITS {
            bits if bits == Self::Symlink as u32 => Self::Symlink,
            bits if bits == Self::Fifo as u32 => Self::Fifo,
            bits if bits == Self::Socket as u32 => Self::Socket,
            _ => Self::Regular,
        }
    }

    /// Returns whether this is a FIFO or a socket.
    #[must_use]
    pub const fn is_special(self) -> bool {
        matches!(self, Self::Fifo | Self::Socket)
    }
}
