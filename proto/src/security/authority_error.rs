use super::pem_file::SecretFileError;

/// Error returned when an authority cannot be loaded or cannot sign a certificate.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The authority's file is unreadable or has unsafe permissions.
    #[error(transparent)]
    File(#[from] SecretFileError),
    /// The file does not contain a valid authority.
    #[error("{path} is not a valid certificate authority file: {why}")]
    Invalid {
        /// Path of the file.
        path: String,
        /// Description of the problem.
        why: String,
    },
    /// Generating or signing a certificate failed.
    #[error("cannot create a certificate: {0}")]
    Signing(#[from] rcgen::Error),
}
