use std::io;
use std::path::PathBuf;

use crate::store::{
    ChangeError, CommitError, DirectoryError, IdentityError, OpenError, ReadError, StartError, StateError, UnpackError,
};

/// Error from `recover` or `restore`.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The store cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The other members cannot be removed.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The command that records the recovery cannot be committed.
    #[error("cannot write to the state: {0}")]
    Commit(#[from] CommitError),
    /// The backup cannot be restored.
    #[error("{0}; nothing was restored, so you can retry in the same directory or use another backup")]
    Backup(#[from] UnpackError),
    /// The directory has no identity.
    #[error("{} contains no master data: check `dir` in the configuration, or run cairn master restore", dir.display())]
    Empty {
        /// The directory.
        dir: PathBuf,
    },
    /// This master is not a voter.
    #[error("this master is not a voter (it never joined a group, or was still a learner): recover another master")]
    NoVote,
    /// A quorum is still available, so no recovery is needed.
    #[error(
        "this master and the running masters ({running}) form a majority: start this master instead. To \
         exclude them anyway, stop them first"
    )]
    MajorityLeft {
        /// Names of the running masters.
        running: String,
    },
    /// A running master reports that this master was removed.
    #[error("this master was removed from the group, according to {by}: empty its directory and add it under a new id")]
    Superseded {
        /// Names of the masters that reported the removal.
        by: String,
    },
    /// The directory to restore into is not empty.
    #[error("{} already contains master data: restore the backup into an empty directory", dir.display())]
    Occupied {
        /// The directory.
        dir: PathBuf,
    },
}

macro_rules! impl_from_open_error {
    ($($error:ty),*) => {$(
        impl From<$error> for RecoverError {
            fn from(error: $error) -> Self {
                Self::Open(error.into())
            }
        }
    )*};
}

impl_from_open_error!(StartError, DirectoryError, IdentityError, StateError, ReadError);

impl From<io::Error> for RecoverError {
    fn from(error: io::Error) -> Self {
        Self::Open(OpenError::Log(error))
    }
}
