//! The listing of deleted files, shared by `cairn ls --deleted` and `cairn undelete`.

use cairn_client::{Client, HistoryError, KeyVersion, Point};
use cairn_proto::records::literal_start;

use super::key_streams::{Keys, paged};
use crate::object_versions::VersionsOf;
use crate::output::Failure;

/// The deleted files that match a pattern.
pub(crate) struct DeletedFiles<'a> {
    client: &'a Client,
    pattern: &'a str,
    after_index: u64,
}

impl<'a> DeletedFiles<'a> {
    /// Starts a listing of the files that were deleted after `since`, or at any time.
    pub(crate) async fn new(client: &'a Client, pattern: &'a str, since: Option<&Point>) -> Result<Self, Failure> {
        let after_index = match since {
            None => None,
            Some(point) => match client.view_at(point).await {
                // Every deletion that the history still has is then recent enough.
                Err(HistoryError::TooEarly { .. }) => None,
                view => view?.index(),
            },
        };
        Ok(Self { client, pattern, after_index: after_index.unwrap_or(0) })
    }

    /// Lists all files from the start, each with its last version.
    pub(crate) fn stream(&self) -> Keys<'_, KeyVersion> {
        paged(move |after| async move {
            let page = self.client.deleted(self.pattern, after.as_ref(), self.after_index).await?;
            Ok((page.versions.into_iter().map(|last| (last.key.clone(), last)).collect(), page.continue_after))
        })
    }
}

/// Returns the error for a pattern that matches no deleted file.
pub(crate) async fn nothing_deleted(client: &Client, pattern: &str) -> Failure {
    match VersionsOf::Prefix(literal_start(pattern)).exist(client).await {
        Ok(true) => {
            let why = "no deleted file in the history matches, but a bucket with versioning may keep it; see cairn \
                       versions -r BUCKET and cairn revert --version-id";
            return Failure::NotFound(why.to_owned());
        }
        Ok(false) => {}
        Err(error) => return error.into(),
    }
    match client.cluster_settings().await {
        Ok(settings) if settings.history_ms() == 0 => HistoryError::Off.into(),
        Ok(_) => Failure::NotFound(
            r"no deleted file matches; write \ before each * ? [ { in a name (see cairn ls --deleted)".to_owned(),
        ),
        Err(error) => error.into(),
    }
}
