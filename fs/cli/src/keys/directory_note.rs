//! Next steps for a command that has not found its file.

use cairn_client::{Client, ClientError, HistoryError, KeyView};
use cairn_proto::records::{literal_start, prefix_pattern};
use cairn_report::{Failure, Reporter};
use cairn_undo::key_streams::{contents_pattern, directory_prefix, entries, keys_in_history};
use cairn_undo::object_versions::VersionsOf;
use futures_util::{StreamExt, TryStreamExt};

use crate::names::Name;
use crate::output::console;

/// The keys that a command would affect with `-r`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contents {
    Current,
    CurrentAndFormer,
}

/// Returns `result`, but suggests `-r` if the key that it did not find is a directory in `view`.
pub(crate) async fn suggest_recursive<T>(view: &KeyView, name: &str, result: Result<T, Failure>) -> Result<T, Failure> {
    // The access key may lack the right to list, and the original error is true in any case.
    if matches!(&result, Err(Failure::Client(ClientError::KeyNotFound { key })) if key == name)
        && view.list(&prefix_pattern(&directory_prefix(name)), None, 1).await.is_ok_and(|page| !page.keys.is_empty())
    {
        return Err(Failure::NotFound(format!("key {name:?} not found, but a directory has that name; add -r")));
    }
    result
}

/// Prints that the contents of the directory `name` were not affected, if it has any. A name without the final `/`
/// counts as a directory only if the command has not found it as a key.
pub(crate) async fn note_contents(client: &Client, command: &str, name: &Name, was_found: bool, contents: Contents) {
    let is_marker = name.has_directory_form();
    if was_found && !is_marker {
        return;
    }
    let (view, pattern) = (client.view(), contents_pattern(name.prefix()));
    let former = keys_in_history(client, &pattern).take(usize::from(contents == Contents::CurrentAndFormer));
    let first = entries(&view, &pattern).map_ok(drop).chain(former.map_ok(drop)).try_next().await;
    // The access key may lack the right to list. The message is true for an empty directory too.
    let has_contents = first.map_or(is_marker, |first| first.is_some());
    if has_contents {
        let name = name.name(name.prefix());
        console::message(format_args!(
            "cairn: {command}: the contents of {name} were not affected; add -r to include them"
        ));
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

/// Returns the failure of a command that has found no abandoned version.
pub(crate) fn nothing_unfinished() -> Failure {
    Failure::NotFound("no matching key has an unfinished version whose writer has left".to_owned())
}
