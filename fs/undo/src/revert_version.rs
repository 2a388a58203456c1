//! Stores a version of an object again as the current one. It needs no history, and copies no data.

use std::future::ready;

use cairn_client::{Client, ClientError, VersionLookup};
use cairn_proto::records::{Key, KeyEntry, Precondition, VersionId, VersionedPoint, parent_markers};
use cairn_report::{Failure, Reporter};
use futures_util::TryStreamExt;

use crate::copy::commit_copy;
use crate::object_versions::{VersionsOf, find_version};
use crate::parents::{Span, span_at};
use crate::revert_file::{Replaceable, keeps_versions, plan_file};

/// Gives `key` the contents and attributes of its version `id`. Returns the key's entry, and whether it has changed.
pub async fn revert_to_version(
    client: &Client,
    reporter: &dyn Reporter,
    key: &Key,
    id: VersionId,
    replaceable: Replaceable,
) -> Result<(KeyEntry, bool), Failure> {
    let wanted = find_version(client, key, id).await?;
    let (former, current) = (wanted.stamped_entry(), client.view().entry(key).await?);
    let is_confirmed = replaceable.confirms(key, current.as_ref())?;
    let same = current.filter(|current| current.entry.blob == former.entry.blob);
    let span = span_of_version(client, key, id).await?;
    let states = [same.or(Some(former)), current];
    let Some(action) = plan_file(client, reporter, (key, span), states, same.is_some()).await? else {
        return Ok((same.unwrap_or(former).entry, false));
    };
    if current.is_some() {
        client.check_replace(key, "revert the file").await?;
    }
    if !is_confirmed
        && !keeps_versions(client, key.as_str()).await?
        && matches!(client.version_attributes(key, Some(VersionId::Null)).await?, VersionLookup::Found(..))
    {
        let why = "unless versioning is enabled, this would replace the version null";
        return Err(Failure::Unconfirmed(why.to_owned()));
    }
    for marker in parent_markers(key.as_str()) {
        restore_directory(client, &Key::try_from(marker)?).await?;
    }
    Ok((commit_copy(client, key, wanted, action.precondition(), None).await?, true))
}

/// Returns the versioned points at which the version `id` was current, as far as the access key may list them.
async fn span_of_version(client: &Client, key: &Key, id: VersionId) -> Result<Span, ClientError> {
    let (mut versions, mut end) = (VersionsOf::Key(key.as_str()).recorded(client), 0);
    while let Some(listed) = versions.try_next().await? {
        let start = VersionedPoint { at_ms: listed.version.created_at_ms }.index();
        if listed.version.id() == id {
            return Ok(start..end.max(start + 1));
        }
        end = start;
    }
    Ok(span_at(VersionedPoint { at_ms: 0 }.index()))
}

/// Restores the last version of a deleted directory, because a directory without a marker is open to all users.
async fn restore_directory(client: &Client, marker: &Key) -> Result<(), Failure> {
    let mut versions = VersionsOf::Key(marker.as_str()).recorded(client).try_filter(|it| ready(it.entry.is_some()));
    let Some(last) = versions.try_next().await?.filter(|last| !last.version.is_latest) else { return Ok(()) };
    let found = find_version(client, marker, last.version.id()).await?;
    match commit_copy(client, marker, found, Precondition::Absent, None).await {
        Ok(_) | Err(ClientError::KeyExists { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
