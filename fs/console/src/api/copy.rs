//! Copies a file or a directory to a new name, as `cairn cp` does.

use std::sync::Arc;

use cairn_client::{ClientError, CommitOptions, CommitTarget, Composition, FoundBlob};
use cairn_proto::records::{DELIMITER, Key, Precondition};
use cairn_undo::key_streams::is_marker;
use cairn_undo::{Exactness, TreeCopy};
use serde::Deserialize;
use serde_json::json;

use super::paths;
use crate::call::{Call, User};
use crate::error::{Code, Error, Result, changed};
use crate::input;
use crate::messages::Messages;
use crate::points::At;
use crate::reply::{self, Reply};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    from: String,
    to: String,
    /// The contents of the file that the user has seen.
    blob: Option<String>,
    at: Option<String>,
    /// Whether the user accepts a directory with files whose exact state is no longer known.
    #[serde(default)]
    inexact: bool,
}

pub(crate) async fn copy(Call { shared, user, mut input, .. }: Call) -> Reply {
    let Wanted { from, to, blob, at, inexact } = input.document().await?;
    let (from, at) = (input::key(&from)?, At::parse(at.as_deref())?);
    let to = if is_marker(&from) { input::directory_key(&to)? } else { input::file_key(&to)? };
    check_unused(&user, &to).await?;
    if !is_marker(&from) {
        let source = user.open(&from, &at).await?;
        if input::blob(blob.as_deref())?.is_some_and(|shown| shown != source.entry().blob) {
            return Err(changed());
        }
        paths::with_directories(&user, &to, create_copy(&user, source, &to)).await?;
        return Ok(reply::json(&json!({"failed": 0, "problems": []})));
    }
    if to.as_str().starts_with(from.as_str()) {
        return Err(Code::Invalid.because("a directory cannot be copied into itself; choose another destination"));
    }
    // A session can hold only one state.
    let own = User { client: shared.clients.separate(user.delegation, None).into(), ..user.clone() };
    let (view, messages) = (own.view(from.as_str(), &at).await?, Messages::default());
    let gone = || Code::NotFound.because("the directory no longer exists; reload the page");
    let tree = TreeCopy::new(&view, from.as_str(), to.as_str(), Exactness::waived_if(inexact), &messages)
        .await?
        .ok_or_else(gone)?
        .replacing_nothing();
    let copy = async {
        // `TreeCopy` merges, so it may only fill a directory that this request has created.
        match view.look_up(&from).await? {
            Some(marker) => create_copy(&user, Arc::new(marker), &to).await?,
            None => paths::create_marker(&user, to.clone()).await.map_err(creation_error)?,
        }
        tree.run().await.map_err(|failure| Error { is_partial: true, ..failure.into() })
    };
    let (report, _) = Box::pin(paths::with_directories(&user, &to, copy)).await?;
    // Without a failure, the only message is that about the gaps in the history.
    let problems = if report.failed == 0 { Vec::new() } else { messages.take() };
    Ok(reply::json(&json!({"failed": report.failed, "problems": problems})))
}

/// Commits a copy of `source`, unless a file or a directory marker has the name `key`.
async fn create_copy(user: &User, source: Arc<FoundBlob>, key: &Key) -> Result<()> {
    if !source.is_readable() {
        return Err(Code::Refused.because("too many disks of this file are unavailable; see the Overview"));
    }
    let (user_attributes, etag) = (Some(source.user_attributes().clone()), source.stamped_entry().etag);
    let mut options = CommitOptions { user_attributes, etag, ..CommitOptions::default() };
    options.anchoring.excludes_namesake = true;
    let attributes = source.entry().attributes;
    let target = CommitTarget { key: key.clone(), precondition: Precondition::Absent, attributes, options };
    let committed = Box::pin(user.client.commit_composition(Composition::of_blob(source), target)).await;
    committed.map(drop).map_err(creation_error)
}

fn creation_error(error: ClientError) -> Error {
    if matches!(error, ClientError::KeyExists { .. }) { name_is_taken() } else { error.into() }
}

fn name_is_taken() -> Error {
    Code::Exists.because("this name exists in the destination already; choose another destination")
}

/// Fails if a file or a directory has the name `key`. Unlike a commit, this also finds a directory without a marker.
async fn check_unused(user: &User, key: &Key) -> Result<()> {
    let marker = if is_marker(key) { key.clone() } else { Key::try_from(format!("{key}{DELIMITER}"))? };
    let found = user.client.view().find_name(&marker).await?;
    if found.file.is_some() || found.directory.is_some() {
        return Err(name_is_taken());
    }
    Ok(())
}
