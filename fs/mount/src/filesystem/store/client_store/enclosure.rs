//! The markers at and above the prefix of a store, which are none of its own keys.

use cairn_client::{BlobCommit, Client, ClientError, KeyView};
use cairn_proto::records::{AttributeMask, Attributes, DELIMITER, Key, parent_markers};
use futures_util::future::{try_join, try_join_all};

use crate::filesystem::store::values::Enclosure;

/// Fetches the markers at and above `prefix`.
pub(super) async fn fetch(view: &KeyView, prefix: &str) -> Result<Enclosure, ClientError> {
    let root = async { if prefix.ends_with(DELIMITER) { attributes_of(view, prefix).await } else { Ok(None) } };
    let above: Vec<_> = parent_markers(prefix).map(|marker| attributes_of(view, marker)).collect();
    let (root, above) = try_join(root, try_join_all(above)).await?;
    Ok(Enclosure { root, above: above.into_iter().flatten().collect() })
}

async fn attributes_of(view: &KeyView, marker: &str) -> Result<Option<Attributes>, ClientError> {
    match view.entry(&Key::try_from(marker)?).await {
        // The rights of the access key, or the snapshot that the view shows, begin below the marker.
        Err(ClientError::AccessDenied { .. }) => Ok(None),
        Err(ClientError::Refused { .. }) if view.index().is_some() => Ok(None),
        found => Ok(found?.map(|found| found.entry.attributes)),
    }
}

/// Sets the attributes in `mask` of the marker `prefix`, or creates it with `attributes`. Does nothing if `prefix` names
/// no directory.
pub(super) async fn set_marker(
    client: &Client,
    prefix: &str,
    attributes: Attributes,
    mask: AttributeMask,
) -> Result<(), ClientError> {
    if !prefix.ends_with(DELIMITER) {
        return Ok(());
    }
    let marker = Key::try_from(prefix)?;
    match client.entry(&marker).await? {
        Some(old) => client.set_masked_attributes(&marker, old.blob, attributes, mask).await.map(drop),
        None => client.commit(BlobCommit::of_new_empty_key(marker, attributes)).await.map(drop),
    }
}
