use std::fmt;
use std::io;

/// A failure to set up or control a system under test.
#[derive(Debug, thiserror::Error)]
pub enum SystemError {
    /// The page cache could not be dropped.
    #[error("cannot drop the page cache through {file}: {source}; run as root")]
    PageCache {
        /// The kernel's control file.
        file: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A command or file operation failed.
    #[error("{operation}: {message}")]
    Failed {
        /// The operation or path that failed.
        operation: String,
        /// The error message or command output.
        message: String,
    },
}

impl SystemError {
    pub(super) fn failed(operation: impl Into<String>, message: &dyn fmt::Display) -> Self {
        Self::Failed { operation: operation.into(), message: message.to_string() }
    }
}
