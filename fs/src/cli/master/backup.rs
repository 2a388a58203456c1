use std::io;
use std::path::{Path, PathBuf};

use cairn_master::clock::{SystemClock, WallClock};
use cairn_proto::VERSION;
use cairn_proto::storage::BackupWriter;
use cairn_proto::wire::BackupHeader;
use clap::Args;
use serde::Serialize;

use super::verify::verify;
use crate::cli::cluster::ClusterArguments;
use crate::cli::output::{ExitStatus, Failure, Progress, console, size};
use crate::client::Client;

/// `cairn master backup`: writes a verified backup of the masters' state.
#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// File to write; an existing one is replaced only after the new backup is verified
    file: PathBuf,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// What `master backup --json` prints.
#[derive(Debug, Serialize)]
struct Written {
    file: PathBuf,
    bytes: u64,
    /// Milliseconds since 1970.
    made_at_ms: u64,
}

impl BackupArguments {
    pub(crate) fn subject(&self) -> String {
        format!("master backup {}", self.file.display())
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let written = self.cluster.with_client("master backup", async |client| write(client, &self.file).await).await?;
        console::answer(self.json, &written, || format!("{}: {}", written.file.display(), size(written.bytes)))
    }
}

async fn write(client: &Client, path: &Path) -> Result<Written, Failure> {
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
    // Masters of earlier versions send their state unverified, and only this check covers the file itself.
    let if_damaged = "try again; if the damage recurs, elect another master (cairn master transfer-leader)";
    verify(path, if_damaged, || file.read_back()).await.map_err(|failure| match failure {
        // The file at `path` is untouched, so the error must not blame it.
        Failure::Backup { why, .. } => {
            Failure::System { action: "verify the new backup, which was discarded", source: io::Error::other(why) }
        }
        other => other,
    })?;
    file.finish().map_err(Failure::file("write", path))?;
    Ok(Written { file: path.to_owned(), bytes, made_at_ms })
}
