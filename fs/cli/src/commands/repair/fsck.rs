mod deep;
mod report;

use cairn_client::{Client, ClientError};
use cairn_report::{ExitStatus, Failure};
use clap::Args;

use crate::connection::QueryArguments;
use crate::output::{Progress, console};
use report::Report;

/// Maximum number of attempts. An election interrupts the check.
const MAX_ATTEMPTS: usize = 3;

/// Arguments of `cairn fsck`, which checks the metadata for consistency and compares it with the chunks on the nodes.
///
/// Exits with 0 if no problem is found, and with 5 if something is inconsistent or could not be checked.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cairn fsck\n  cairn fsck --deep --json\n  cairn fsck --repair-digest photos/video.mp4"
)]
pub(crate) struct FsckArguments {
    /// Also read every cell of every blob and verify it against the recorded digests
    #[arg(long)]
    deep: bool,

    /// Check only this S3 object, and correct its recorded digest if its data matches its ETag
    #[arg(long, value_name = "KEY", conflicts_with = "deep")]
    repair_digest: Option<String>,

    /// Correct the digest even if the file has no ETag that can be verified
    #[arg(long, requires = "repair_digest")]
    without_etag: bool,

    #[command(flatten)]
    query: QueryArguments,
}

impl FsckArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        if let Some(key) = &self.repair_digest {
            return self.repair(key).await;
        }
        let report = self.query.cluster.with_client("fsck", async |client| self.check(client).await).await?;
        self.query.print(&report, || report.text())?;
        Ok(if report.ok() { ExitStatus::Done } else { ExitStatus::NotReady })
    }

    #[cfg(feature = "s3")]
    async fn repair(&self, key: &str) -> Result<ExitStatus, Failure> {
        let key = cairn_client::Key::try_from(key)?;
        let repair = async |client: &Client| {
            cairn_s3::repair_digest(client, &key, self.without_etag).await.map_err(Failure::from)
        };
        let repaired = self.query.cluster.with_client("fsck", repair).await?;
        let text = if repaired { "Corrected the digest" } else { "The digest is correct; nothing changed" };
        self.query.print(&serde_json::json!({ "repaired": repaired }), || text.to_owned())
    }

    #[cfg(not(feature = "s3"))]
    #[expect(clippy::unused_self, reason = "the signature is that of a build with the gateway")]
    fn repair(&self, _: &str) -> impl Future<Output = Result<ExitStatus, Failure>> {
        std::future::ready(Err(Failure::BuiltWithoutS3))
    }

    async fn check(&self, client: &Client) -> Result<Report, Failure> {
        let mut report = check_metadata(client).await?;
        if self.deep {
            deep::verify_all_blobs(client, &mut report).await?;
        }
        Ok(report)
    }
}

/// Runs the elected master's consistency check, and restarts it if an election interrupts it.
async fn check_metadata(client: &Client) -> Result<Report, Failure> {
    for _ in 1..MAX_ATTEMPTS {
        match check_metadata_once(client).await {
            Err(error @ ClientError::Unavailable { .. }) => {
                console::message(format_args!("cairn: fsck: {error}; restarting the check"));
            }
            other => return Ok(other?),
        }
    }
    Ok(check_metadata_once(client).await?)
}

async fn check_metadata_once(client: &Client) -> Result<Report, ClientError> {
    let mut report = Report::default();
    let mut inspection = client.inspect().await?;
    let mut progress = Progress::counter("chunks compared");
    while let Some(message) = inspection.next().await? {
        let finished = message.progress.is_some_and(|progress| progress.finished);
        progress.set(message.progress.map_or(0, |progress| progress.chunks));
        report.merge(message);
        if finished {
            return Ok(report);
        }
    }
    Err(ClientError::Unavailable {
        what: "compare the metadata with the nodes",
        why: "the response ended early".to_owned(),
    })
}
