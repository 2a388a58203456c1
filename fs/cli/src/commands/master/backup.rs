use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use cairn_client::Client;
use cairn_master::BackupContents;
use cairn_master::clock::{SystemClock, WallClock};
use cairn_master::store::{BackupReader, BackupWriter};
use cairn_proto::VERSION;
use cairn_proto::wire::BackupHeader;
use cairn_report::{ExitStatus, Failure, size};
use clap::Args;
use serde::Serialize;

use super::verify::verify;
use crate::arguments::backup_target::refuse_if_inside_cluster;
use crate::connection::QueryArguments;
use crate::output::Progress;

/// Arguments of `cairn master backup`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn master backup /srv/backup/masters")]
pub(crate) struct BackupArguments {
    /// File to write. An existing file is replaced only after the new backup is verified, and never if it is a backup
    /// of another cluster or cannot be checked. A file that is not a backup is overwritten
    pub(super) file: PathBuf,

    #[command(flatten)]
    query: QueryArguments,
}

/// JSON output of `cairn master backup`.
#[derive(Debug, Serialize)]
struct BackupOutput {
    file: PathBuf,
    bytes: u64,
    /// Creation time, in milliseconds since the Unix epoch.
    made_at_ms: u64,
}

impl BackupArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let written =
            self.query.cluster.with_client("master backup", async |client| write(client, &self.file).await).await?;
        self.query.print(&written, || format!("{}: {}", written.file.display(), size(written.bytes)))
    }
}

async fn write(client: &Client, path: &Path) -> Result<BackupOutput, Failure> {
    refuse_if_inside_cluster(client, path).await?;
    let (file, contents, output) = download(client, path).await?;
    check_replaceable(client, path, &contents).await?;
    file.finish().map_err(Failure::file("write", path))?;
    Ok(output)
}

/// Returns a verified backup of the masters in a temporary file without a name.
pub(crate) async fn download_metadata(client: &Client) -> Result<File, Failure> {
    let directory = tempfile::tempdir().map_err(Failure::file("create a directory in", std::env::temp_dir()))?;
    let path = directory.path().join("masters");
    download(client, &path).await?.0.finish().and_then(|()| File::open(&path)).map_err(Failure::file("write", &path))
}

/// Writes and verifies a backup, which appears at `path` once the caller finishes it.
async fn download(client: &Client, path: &Path) -> Result<(BackupWriter, BackupContents, BackupOutput), Failure> {
    let made_at_ms = SystemClock.unix_ms();
    let header = BackupHeader { made_at_ms, program: VERSION.to_owned() };
    let mut file = BackupWriter::create(path, &header).map_err(Failure::file("create", path))?;
    let mut pieces = client.back_up_masters().await?;
    let mut progress = Progress::new("masters", None);
    let mut bytes = 0;
    while let Some(piece) = pieces.next().await? {
        let written = file.write(&piece).map_err(Failure::file("write", path))?;
        bytes += written as u64;
        progress.advance(written);
    }
    // Only this check covers the written file.
    let if_damaged = "try again; if the damage recurs, elect another master with cairn master transfer-leader";
    let contents =
        verify(path, || file.read_back()).await.map_err(|error| match error.into_failure(path, if_damaged) {
            // The file at `path` is untouched, so the error must not blame it.
            Failure::Backup { why, .. } => {
                Failure::System { action: "verify the new backup, which was discarded", source: io::Error::other(why) }
            }
            other => other,
        })?;
    Ok((file, contents, BackupOutput { file: path.to_owned(), bytes, made_at_ms }))
}

/// Fails if `path` may hold a valid backup that `new` does not supersede. After a disaster, a scheduled run would
/// otherwise replace the only good backup with a backup of an empty or half-recovered cluster.
async fn check_replaceable(client: &Client, path: &Path, new: &BackupContents) -> Result<(), Failure> {
    let existing = match verify(path, || BackupReader::open(path)).await {
        Ok(existing) => existing,
        Err(error) if error.proves_no_backup() => return Ok(()),
        Err(error) => {
            return Err(error.into_failure(path, "the file was kept; write to another file, or remove this one"));
        }
    };
    if let Some(cluster) = existing.cluster.filter(|cluster| Some(*cluster) != new.cluster) {
        let why = format!(
            "the existing file is a backup of another cluster ({cluster}); write to another file, or remove this one"
        );
        return Err(Failure::Backup { path: path.to_owned(), why });
    }
    if client.status().await?.older_state.is_some() {
        let why = "the metadata is outdated, and the existing backup may be newer; write to another file, or finish the \
         recovery";
        return Err(Failure::NotReady(why.to_owned()));
    }
    Ok(())
}
