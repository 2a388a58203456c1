use std::io;
use std::path::{Path, PathBuf};

use cairn_disk::parent_of;
use cairn_master::store::{BackupFileError, BackupReader, UnpackError};
use cairn_master::{BackupContents, verify_backup};
use cairn_proto::ids::AccessKeyId;
use cairn_proto::wire::AccessKey;
use cairn_report::{ExitStatus, Failure, id_text};
use clap::Args;
use serde::Serialize;
use tokio::task::{JoinError, spawn_blocking};
use tokio_util::sync::CancellationToken;

use crate::output::console;

/// Arguments of `cairn master verify`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn master verify /srv/backup/masters")]
pub(crate) struct VerifyArguments {
    /// Backup file to check. It is unpacked temporarily in TMPDIR, or next to the file if that fails; no cluster is
    /// needed
    pub(super) file: PathBuf,

    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// JSON output of `cairn master verify`.
#[derive(Debug, Serialize)]
struct VerifyOutput {
    file: PathBuf,
    #[serde(flatten)]
    backup: BackupSummary,
}

impl VerifyArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let contents = verify(&self.file, || BackupReader::open(&self.file)).await;
        let contents = contents.map_err(|error| error.into_failure(&self.file, "use another backup"))?;
        let verified = VerifyOutput { file: self.file, backup: contents.into() };
        console::print_result(self.json, &verified, || {
            format!("{}: verified {}", verified.file.display(), verified.backup.description())
        })
    }
}

/// Reason why a backup file was not verified.
pub(super) enum VerifyError {
    Open(BackupFileError),
    Unpack(UnpackError),
    /// Both scratch directories are unusable.
    NoScratch(String),
    Task(JoinError),
}

impl VerifyError {
    /// Returns whether the file certainly holds no usable backup. After any other error it may still be valid.
    pub(super) fn proves_no_backup(&self) -> bool {
        match self {
            Self::Open(BackupFileError::File(error)) => error.kind() == io::ErrorKind::NotFound,
            Self::Open(BackupFileError::Foreign | BackupFileError::Damaged { .. })
            | Self::Unpack(UnpackError::Damaged { .. }) => true,
            Self::Open(BackupFileError::UnknownFormat(_)) | Self::Unpack(_) | Self::NoScratch(_) | Self::Task(_) => {
                false
            }
        }
    }

    /// Converts the error for the file at `path`. `advice` is the next step, for the errors that have none of their
    /// own.
    pub(super) fn into_failure(self, path: &Path, advice: &str) -> Failure {
        let why = match self {
            Self::Open(BackupFileError::File(source)) => return Failure::file("read", path)(source),
            Self::Task(error) => {
                return Failure::System { action: "verify the backup", source: io::Error::other(error) };
            }
            Self::Open(error) => format!("{error}; {advice}"),
            Self::Unpack(error) => format!("{error}; {advice}"),
            Self::NoScratch(why) => format!("{why}; set TMPDIR to a writable directory with enough free space"),
        };
        Failure::Backup { path: path.to_owned(), why }
    }
}

/// Verifies the backup that `open` returns by unpacking it in the temporary directory, or next to `path` if that
/// directory is too small or not writable.
pub(super) async fn verify(
    path: &Path,
    mut open: impl FnMut() -> Result<BackupReader, BackupFileError>,
) -> Result<BackupContents, VerifyError> {
    let mut attempt = async |scratch: PathBuf| {
        let backup = open().map_err(VerifyError::Open)?;
        let verifying = spawn_blocking(move || verify_backup(backup, &scratch, &CancellationToken::new()));
        verifying.await.map_err(VerifyError::Task)
    };
    match attempt(std::env::temp_dir()).await? {
        Err(first @ UnpackError::Scratch { .. }) => match attempt(parent_of(path).to_owned()).await? {
            Err(second @ UnpackError::Scratch { .. }) => Err(VerifyError::NoScratch(format!("{first}; {second}"))),
            result => result.map_err(VerifyError::Unpack),
        },
        result => result.map_err(VerifyError::Unpack),
    }
}

/// The effect of a restore or a recovery on the access keys.
pub(crate) const SUSPENDED_KEYS: &str = "The latest revocations may be lost, so a recovery suspends every access key. \
    Review cairn access-key list, and run cairn access-key enable NAME for each one that is still wanted.\n\
    Remove revoked access keys from the setting keys of the gateways, which create the missing ones again.\n\
    Only administrator.pem keeps its state; if you had revoked it recently, disable it again. If it is disabled, pass \
    master.pem as --access-key.";

/// Summary of a backup, printed by `master verify` and `master restore`.
#[derive(Debug, Serialize)]
pub(super) struct BackupSummary {
    #[serde(skip)]
    made_at: String,
    /// Creation time, in milliseconds since the Unix epoch.
    made_at_ms: u64,
    cluster: Option<String>,
    files: u64,
    enabled_access_keys: Vec<EnabledKey>,
}

#[derive(Debug, Serialize)]
struct EnabledKey {
    id: String,
    name: String,
    administrator: bool,
}

impl From<BackupContents> for BackupSummary {
    fn from(contents: BackupContents) -> Self {
        let key = |key: AccessKey| EnabledKey {
            id: id_text(AccessKeyId::from_wire(&key.id)),
            name: key.name,
            administrator: key.administrator,
        };
        Self {
            made_at: contents.made_at,
            made_at_ms: contents.made_at_ms,
            cluster: contents.cluster.map(|cluster| cluster.to_string()),
            files: contents.files,
            enabled_access_keys: contents.enabled_access_keys.into_iter().map(key).collect(),
        }
    }
}

impl BackupSummary {
    /// Returns a one-line description with the backup's date, cluster id and number of files.
    pub(super) fn description(&self) -> String {
        let cluster = self.cluster.as_deref().unwrap_or("unknown");
        format!("backup of {} (cluster {cluster}, files: {})", self.made_at, self.files)
    }

    /// Returns the rule for the access keys, and those that were enabled in the backup.
    pub(super) fn access_key_warning(&self) -> String {
        let lines = self.enabled_access_keys.iter().map(|key| {
            format!("\n  {}  {}{}", key.id, key.name, if key.administrator { " (administrator)" } else { "" })
        });
        let enabled = if self.enabled_access_keys.is_empty() { " none".to_owned() } else { lines.collect() };
        format!(
            "{SUSPENDED_KEYS}\nAccess keys created since the backup must be created again. Enabled in the backup:{enabled}"
        )
    }
}
