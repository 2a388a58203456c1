use std::fmt::Display;
use std::io;
use std::path::PathBuf;

use cairn_client::{ClientError, HistoryError};
use cairn_proto::records::VersionId;
use cairn_proto::security::{AuthorityError, CredentialsError};

use crate::exit_status::ExitStatus;
use crate::format::precise_time;
use crate::secrets::hide_secrets;

/// The error type of all commands and of the operations that they run.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// No master addresses are configured in these files or elsewhere.
    #[error("no masters are configured: --masters and CAIRN_MASTERS are not set, and no masters are listed in {}",
        .0.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", "))]
    NoMasters(Vec<PathBuf>),
    /// The credentials are unreadable or invalid.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// An access key cannot be issued.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// A key is invalid.
    #[error(transparent)]
    Key(#[from] cairn_proto::records::InvalidKey),
    /// The key-value store has no entry for the key.
    #[error("{0:?} has no value")]
    NoValue(String),
    /// A key cannot be derived from the file name.
    #[error("cannot derive a name from {}: the path has no file name", .0.display())]
    NoFileName(PathBuf),
    /// An upload from standard input has no destination key.
    #[error("a key is required when reading from standard input")]
    NoKeyForStandardInput,
    /// An operation on a local file failed.
    #[error("cannot {action} {}: {source}", .path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    /// A backup is missing, damaged or otherwise unusable.
    #[error("cannot use {}: {why}", .path.display())]
    Backup { path: PathBuf, why: String },
    /// Standard input could not be read.
    #[error("cannot read standard input: {0}")]
    Input(io::Error),
    /// Standard output could not be written.
    #[error("cannot write to standard output: {0}")]
    Output(io::Error),
    /// The CPU lacks a feature that this build requires.
    #[error(transparent)]
    Processor(#[from] cairn_codec::MissingCpuFeature),
    /// An operating system call failed.
    #[error("cannot {action}: {source}")]
    System { action: &'static str, source: io::Error },
    /// The command needs the cargo feature `s3`.
    #[error(
        "this build of cairn has no S3 gateway and no S3 targets; install the package, run `make build`, or add the \
         cargo feature cairn-fs/s3"
    )]
    BuiltWithoutS3,
    /// A snapshot, a quota or a part of the history does not exist. The message includes the next step.
    #[error("{0}")]
    NotFound(String),
    /// A snapshot or a key exists. The message includes the next step.
    #[error("{0}")]
    Exists(String),
    /// An irreversible change was not confirmed. The message says what it would destroy.
    #[error("{0}; nothing was changed; repeat this command with --yes")]
    Unconfirmed(String),
    /// A part of the work must wait for another change. The message includes the next step.
    #[error("{0}")]
    Incomplete(String),
    /// The history no longer has the exact state of some keys, which `why` names.
    #[error("{why}; choose another point (see cairn versions){}, or add --inexact to accept older or missing files",
        if *.has_versions { ", try --at versioned:TIME" } else { "" })]
    Inexact { why: String, has_versions: bool },
    /// A directory has too many keys for an atomic rename.
    #[error(
        "the directory is too large for one atomic rename (at most {} keys, fewer if they are very long); nothing was \
         changed; rename its subdirectories one at a time",
        cairn_client::DIRECTORY_RENAME_LIMIT
    )]
    DirectoryTooLarge,
    /// The cluster did not become ready.
    #[error("not ready: {0}")]
    NotReady(String),
    /// An error that is specific to one command. Its message may quote a secret, so it is redacted.
    #[error("{message}")]
    Command { message: String, status: ExitStatus, next_step: Option<&'static str> },
}

impl From<HistoryError> for Failure {
    fn from(error: HistoryError) -> Self {
        Self::NotFound(match error {
            HistoryError::Client(error) => return Self::Client(error),
            HistoryError::NoSnapshot(ref name) if name.parse::<VersionId>().is_ok() => {
                format!("{error} (for the id of a version, use --version-id)")
            }
            HistoryError::NoSnapshot(_) => format!("{error} (list the snapshots with cairn snapshot list)"),
            HistoryError::Off => format!("{error} (turn it on with cairn settings set --history 1d)"),
            HistoryError::TooEarly { oldest_ms } => format!("{error}; it begins at {}", precise_time(oldest_ms)),
            _ => error.to_string(),
        })
    }
}

impl Failure {
    /// Wraps the error of one command.
    pub fn new(status: ExitStatus, error: impl Display) -> Self {
        Self::Command { message: format!("{error}"), status, next_step: None }
    }

    /// Wraps an error that has no specific exit code, such as that of a master or a node.
    pub fn other(error: impl Display) -> Self {
        Self::new(ExitStatus::Failed, error)
    }

    /// Wraps an error in the command line or in a configuration file.
    pub fn usage(error: impl Display) -> Self {
        Self::new(ExitStatus::Usage, error)
    }

    /// Wraps the error of a change that has a precondition. `if_changed` replaces the message of a failed precondition.
    pub fn of_conditional_change(error: ClientError, if_changed: &str) -> Self {
        match error {
            ClientError::KeyChanged { .. } | ClientError::KeyExists { .. } | ClientError::KeyNotFound { .. } => {
                Self::Incomplete(if_changed.to_owned())
            }
            error => error.into(),
        }
    }

    /// Returns the exit code for this error.
    pub fn exit_status(&self) -> ExitStatus {
        match self {
            Self::Client(error) => error.into(),
            Self::NoMasters(_) => ExitStatus::Unreachable,
            Self::BuiltWithoutS3
            | Self::Credentials(_)
            | Self::Authority(_)
            | Self::Key(_)
            | Self::NoFileName(_)
            | Self::NoKeyForStandardInput
            | Self::Unconfirmed(_) => ExitStatus::Usage,
            Self::Exists(_) => ExitStatus::Exists,
            Self::NotFound(_) | Self::NoValue(_) => ExitStatus::NotFound,
            Self::NotReady(_) | Self::Incomplete(_) | Self::Inexact { .. } => ExitStatus::NotReady,
            Self::Command { status, .. } => *status,
            Self::File { .. }
            | Self::Backup { .. }
            | Self::DirectoryTooLarge
            | Self::Input(_)
            | Self::Output(_)
            | Self::Processor(_)
            | Self::System { .. } => ExitStatus::Failed,
        }
    }

    /// Returns a suggested next step for the user, if there is one.
    pub(crate) fn next_step(&self) -> Option<&'static str> {
        match self {
            Self::NoMasters(_) => {
                Some("pass --masters HOST:PORT, join with a line from cairn invite, or start a cluster with: cairn dev")
            }
            Self::NoFileName(_) => Some("name the destination: cairn put FILE KEY, or cairn get KEY FILE"),
            Self::NoKeyForStandardInput => Some("specify the key: cairn put FILE KEY"),
            Self::NotReady(_) | Self::Client(ClientError::TooFewNodes { .. }) => Some("see cairn status"),
            Self::Client(ClientError::Unreachable { .. }) => {
                Some("start the masters, or a local cluster with: cairn dev")
            }
            Self::Authority(AuthorityError::File(_)) => Some("--authority FILE selects the cluster's authority.pem"),
            Self::Command { next_step, .. } => *next_step,
            Self::Client(ClientError::KeyNotFound { .. }) => Some("list the keys with cairn ls"),
            _ => None,
        }
    }

    /// Returns true if the reader of standard output closed the pipe, as in `cairn ls | head`.
    pub fn is_closed_pipe(&self) -> bool {
        matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }

    /// Returns a `map_err` closure that wraps an I/O error as [`Self::File`].
    pub fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { action, path, source }
    }

    /// Formats the error for the user, with the next step and with private keys redacted.
    pub fn report(&self, subject: &str) -> String {
        let line = match self.next_step().filter(|step| !self.to_string().ends_with(step)) {
            Some(step) => format!("cairn: {subject}: {self} ({step})"),
            None => format!("cairn: {subject}: {self}"),
        };
        // These errors quote keys and file names, which may look like base64 and must not be redacted for that. Other
        // errors may quote settings that hold a secret.
        let names_data = matches!(
            self,
            Self::Client(_)
                | Self::Key(_)
                | Self::NoValue(_)
                | Self::File { .. }
                | Self::NotFound(_)
                | Self::Exists(_)
                | Self::Incomplete(_)
                | Self::Unconfirmed(_)
        );
        if names_data && !line.contains("PRIVATE KEY-----") { line } else { hide_secrets(&line) }
    }
}

#[test]
fn missing_authority_names_the_flag() {
    let directory = tempfile::tempdir().unwrap();
    let read = cairn_proto::security::Authority::read(&directory.path().join("authority.pem"));
    let report = Failure::from(read.map(drop).unwrap_err()).report("access-key rotate web");
    assert!(report.contains("--authority FILE"), "{report}");
}
