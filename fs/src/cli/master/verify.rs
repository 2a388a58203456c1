use std::io;
use std::path::{Path, PathBuf};

use cairn_disk::parent_of;
use cairn_master::store::UnpackError;
use cairn_master::store::{BackupFileError, BackupReader};
use cairn_master::{BackupContents, verify_backup};
use clap::Args;
use serde::Serialize;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::backup_summary::BackupSummary;
use crate::cli::output::{ExitStatus, Failure, console};

/// Arguments of `cairn master verify`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn master verify /srv/backup/masters")]
pub(crate) struct VerifyArguments {
    /// Backup file to check. It is unpacked temporarily in TMPDIR, or next to the file if that fails; no cluster is
    /// needed
    file: PathBuf,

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
    pub(crate) fn subject(&self) -> String {
        format!("master verify {}", self.file.display())
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let contents = verify(&self.file, "use another backup", || BackupReader::open(&self.file)).await?;
        let verified = VerifyOutput { file: self.file, backup: contents.into() };
        console::print_result(self.json, &verified, || {
            format!("{}: verified {}", verified.file.display(), verified.backup.description())
        })
    }
}

/// Verifies the backup that `open` returns by unpacking it in the temporary directory, or next to `path` if that
/// directory is too small or not writable. `if_damaged` is the advice appended to a corruption error.
pub(super) async fn verify(
    path: &Path,
    if_damaged: &str,
    mut open: impl FnMut() -> Result<BackupReader, BackupFileError>,
) -> Result<BackupContents, Failure> {
    let mut attempt = async |scratch: PathBuf| {
        let backup = open().map_err(|error| open_failure(path, error))?;
        let verifying = spawn_blocking(move || verify_backup(backup, &scratch, &CancellationToken::new()));
        verifying
            .await
            .map_err(|error| Failure::System { action: "verify the backup", source: io::Error::other(error) })
    };
    let why = match attempt(std::env::temp_dir()).await? {
        Ok(contents) => return Ok(contents),
        Err(first @ UnpackError::Scratch { .. }) => match attempt(parent_of(path).to_owned()).await? {
            Ok(contents) => return Ok(contents),
            Err(second @ UnpackError::Scratch { .. }) => {
                format!("{first}; {second}; set TMPDIR to a writable directory with enough free space")
            }
            Err(error) => format!("{error}; {if_damaged}"),
        },
        Err(error) => format!("{error}; {if_damaged}"),
    };
    Err(Failure::Backup { path: path.to_owned(), why })
}

/// Converts an error from opening the backup at `path` into a `Failure`.
pub(super) fn open_failure(path: &Path, error: BackupFileError) -> Failure {
    match error {
        BackupFileError::File(source) => Failure::file("read", path)(source),
        other => Failure::Backup { path: path.to_owned(), why: format!("{other}; use another backup") },
    }
}
