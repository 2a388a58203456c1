//! Copies a file or a directory to a new name, as `cairn cp` does.

use cairn_proto::records::{DELIMITER, Key};
use cairn_undo::key_streams::is_marker;
use cairn_undo::{TreeCopy, copy_file};
use serde::Deserialize;
use serde_json::json;

use super::paths;
use super::undo::Messages;
use crate::call::{Call, User};
use crate::error::{Code, Result, changed};
use crate::input;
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
}

pub(crate) async fn copy(Call { shared, user, mut input, .. }: Call) -> Reply {
    let Wanted { from, to, blob, at } = input.document().await?;
    let (from, at) = (input::key(&from)?, At::parse(at.as_deref())?);
    let to = if is_marker(&from) { input::directory_key(&to)? } else { input::file_key(&to)? };
    check_unused(&user, &to).await?;
    if !is_marker(&from) {
        let source = user.open(&from, &at).await?;
        if input::blob(blob.as_deref())?.is_some_and(|shown| shown != source.entry().blob) {
            return Err(changed());
        }
        paths::with_directories(&user, &to, async { Ok(copy_file(&user.client, source, &to).await?) }).await?;
        return Ok(reply::json(&json!({"failed": 0, "problems": []})));
    }
    if to.as_str().starts_with(from.as_str()) {
        return Err(Code::Invalid.because("a directory cannot be copied into itself; choose another destination"));
    }
    // A session can hold only one state.
    let own = User { client: shared.clients.separate(user.delegation, None).into(), ..user.clone() };
    let (view, messages) = (own.view(from.as_str(), &at).await?, Messages::default());
    let gone = || Code::NotFound.because("the directory no longer exists; reload the page");
    let tree = TreeCopy::new(&view, from.as_str(), to.as_str(), &messages).await?.ok_or_else(gone)?;
    let (report, _) = paths::with_directories(&user, &to, async { Ok(tree.run().await?) }).await?;
    // Without a failure, the only message is that about the gaps in the history.
    let problems = messages.take();
    Ok(reply::json(&json!({
        "failed": report.failed,
        "has_gaps": report.failed == 0 && !problems.is_empty(),
        "problems": problems,
    })))
}

/// Fails if a file or a directory has the name `key`, because `cairn cp` would replace or merge it.
async fn check_unused(user: &User, key: &Key) -> Result<()> {
    let marker = if is_marker(key) { key.clone() } else { Key::try_from(format!("{key}{DELIMITER}"))? };
    let found = user.client.view().find_name(&marker).await?;
    if found.file.is_some() || found.directory.is_some() {
        return Err(Code::Exists.because("this name exists in the destination already; choose another destination"));
    }
    Ok(())
}
