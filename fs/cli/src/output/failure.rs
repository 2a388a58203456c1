use std::io;
use std::path::PathBuf;

use cairn_client::{ClientError, HistoryError};
use cairn_proto::security::{AuthorityError, CredentialsError, redact};

use super::console;
use super::exit_status::ExitStatus;
use super::format::precise_time;
use super::quoting::quote;
use crate::config_file::{ConfigFileError, NoMasters};
use crate::dev::failure::DevFailure;
use crate::monitoring::HttpError;
use crate::mount::description::key_of_path;
use crate::mount::failure::MountFailure;
use crate::server::failure::ServerFailure;

/// The error type of all commands.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// No master addresses are configured.
    #[error(transparent)]
    NoMasters(#[from] NoMasters),
    /// A configuration file is unreadable or invalid.
    #[error(transparent)]
    ConfigFile(#[from] ConfigFileError),
    /// The credentials are unreadable or invalid.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// An access key cannot be issued.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    /// A change to the credentials would leave them unusable.
    #[error("{0}")]
    Security(String),
    /// The name matches no access key, or more than one.
    #[error("{0}")]
    UnknownAccessKey(String),
    /// A daemon was started without a configuration file.
    #[error("--config FILE is missing")]
    NoConfig,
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
    /// Logging could not be set up.
    #[error(transparent)]
    Logging(#[from] InvalidLogFilter),
    /// An operating system call failed.
    #[error("cannot {action}: {source}")]
    System { action: &'static str, source: io::Error },
    /// A master exited with an error.
    #[error(transparent)]
    Master(#[from] cairn_master::RunError),
    /// A node exited with an error.
    #[error(transparent)]
    Node(#[from] cairn_node::RunError),
    /// An S3 gateway could not start.
    #[cfg(feature = "s3")]
    #[error(transparent)]
    Gateway(#[from] cairn_s3::GatewayError),
    /// The command needs the cargo feature `s3`.
    #[error(
        "this build of cairn has no S3 gateway; install the package, run `make build`, or add the cargo feature \
         cairn-fs/s3"
    )]
    BuiltWithoutS3,
    /// A daemon's HTTP endpoint could not be started.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// Mounting or unmounting failed.
    #[error(transparent)]
    Mount(#[from] MountFailure),
    /// A `cairn dev` command failed.
    #[error(transparent)]
    Dev(#[from] DevFailure),
    /// A `cairn server` command failed.
    #[error(transparent)]
    Server(#[from] ServerFailure),
    /// A node name or id matches no node, or more than one.
    #[error(transparent)]
    UnknownNode(#[from] UnknownNode),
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
}

/// A log filter that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("log level {filter:?} is not valid: {source}")]
pub(crate) struct InvalidLogFilter {
    pub(crate) filter: String,
    pub(crate) source: tracing_subscriber::filter::ParseError,
}

/// An error in resolving a node name or id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnknownNode {
    /// No node matches.
    #[error("no node {text:?}; known nodes: {known}")]
    None {
        /// The name or id given by the user.
        text: String,
        /// The names of all nodes.
        known: String,
    },
    /// Several nodes match.
    #[error("several nodes are named {text:?}; specify one by its id: {ids}")]
    Several {
        /// The name given by the user.
        text: String,
        /// The ids of the matching nodes.
        ids: String,
    },
}

impl From<HistoryError> for Failure {
    fn from(error: HistoryError) -> Self {
        Self::NotFound(match error {
            HistoryError::Client(error) => return Self::Client(error),
            HistoryError::NoSnapshot(_) => format!("{error} (cairn snapshot list)"),
            HistoryError::Off => format!("{error} (cairn settings set --history 1d)"),
            HistoryError::TooEarly { oldest_ms } => format!("{error}; it begins at {}", precise_time(oldest_ms)),
            _ => error.to_string(),
        })
    }
}

impl Failure {
    /// Returns the exit code for this error.
    pub(crate) fn exit_status(&self) -> ExitStatus {
        match self {
            Self::Client(error) => error.into(),
            Self::NoMasters(_) => ExitStatus::Unreachable,
            Self::ConfigFile(_)
            | Self::NoConfig
            | Self::BuiltWithoutS3
            | Self::Credentials(_)
            | Self::Authority(_)
            | Self::Security(_)
            | Self::Key(_)
            | Self::NoFileName(_)
            | Self::NoKeyForStandardInput
            | Self::Unconfirmed(_)
            | Self::UnknownNode(UnknownNode::Several { .. })
            | Self::Logging(_) => ExitStatus::Usage,
            Self::Exists(_) => ExitStatus::Exists,
            Self::NotFound(_)
            | Self::NoValue(_)
            | Self::UnknownAccessKey(_)
            | Self::UnknownNode(UnknownNode::None { .. }) => ExitStatus::NotFound,
            Self::NotReady(_) | Self::Incomplete(_) => ExitStatus::NotReady,
            Self::Mount(error) => error.exit_status(),
            Self::Dev(error) => error.exit_status(),
            Self::Server(error) => error.exit_status(),
            #[cfg(feature = "s3")]
            Self::Gateway(error) => error.exit_status(),
            Self::File { .. }
            | Self::Backup { .. }
            | Self::DirectoryTooLarge
            | Self::Input(_)
            | Self::Output(_)
            | Self::Processor(_)
            | Self::System { .. }
            | Self::Master(_)
            | Self::Http(_)
            | Self::Node(_) => ExitStatus::Failed,
        }
    }

    /// Returns a suggested next step for the user, if there is one.
    pub(crate) fn next_step(&self) -> Option<&'static str> {
        match self {
            Self::NoMasters(_) => Some("pass --masters HOST:PORT, or start a cluster with: cairn dev"),
            Self::NoFileName(_) => Some("name the destination: cairn put FILE KEY, or cairn get KEY FILE"),
            Self::NoKeyForStandardInput => Some("specify the key: cairn put FILE KEY"),
            Self::NotReady(_) | Self::Client(ClientError::TooFewNodes { .. }) => Some("cairn status"),
            Self::Client(ClientError::Unreachable { .. }) => {
                Some("start the masters, or a local cluster with: cairn dev")
            }
            Self::Mount(error) => error.next_step(),
            Self::Dev(error) => error.next_step(),
            Self::Client(ClientError::KeyNotFound { .. }) => Some("cairn ls"),
            _ => None,
        }
    }

    /// Returns true if the reader of standard output closed the pipe, as in `cairn ls | head`.
    pub(crate) fn is_closed_pipe(&self) -> bool {
        matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }

    /// Returns a `map_err` closure that wraps an I/O error as [`Self::File`].
    pub(crate) fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { action, path, source }
    }

    /// Prints the error of `command` for one of several keys, and returns its exit code.
    pub(crate) fn print_for(&self, command: &str, key: &str) -> ExitStatus {
        console::message(self.report(&format!("{command} {}", console::name_in_message(key))));
        self.suggest_key(Some(key));
        self.exit_status()
    }

    /// If a key was not found but is a path inside a mount, prints the key of that path. `given` is the command's key.
    pub(crate) fn suggest_key(&self, given: Option<&str>) {
        let text = match (self, given) {
            (Self::Client(ClientError::KeyNotFound { key }), _) => key.as_str(),
            (Self::NotFound(_), Some(given)) => given,
            _ => return,
        };
        if let Some(key) = key_of_path(text).filter(|key| key != text) {
            let (path, key) = (quote(text), quote(&key));
            console::message(format_args!("cairn: {path} is a path inside a mount; did you mean the key {key}?"));
        }
    }

    /// Formats the error for the user, with the next step and with private keys redacted.
    pub(crate) fn report(&self, subject: &str) -> String {
        let line = match self.next_step() {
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
        if names_data && !line.contains("PRIVATE KEY-----") { line } else { redact(&line) }
    }
}
