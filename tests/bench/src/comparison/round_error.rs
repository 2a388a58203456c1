use std::io;
use std::path::{Path, PathBuf};

use super::system_error::SystemError;

/// A failure of a mount benchmark round.
#[derive(Debug, thiserror::Error)]
pub enum RoundError {
    /// A file operation failed.
    #[error("{}: {source}", .path.display())]
    File {
        /// The affected file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The data read differs from the data written.
    #[error("DATA CORRUPTION: {} does not contain the bytes that were written", .0.display())]
    WrongBytes(PathBuf),
    /// The system under test could not be set up or controlled.
    #[error(transparent)]
    System(#[from] SystemError),
}

impl RoundError {
    /// Returns a closure for `map_err` that adds `path` to an I/O error.
    pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { path: path.to_path_buf(), source }
    }
}
