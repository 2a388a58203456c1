//! `ListObjectVersions`.

use cairn_client::ListedVersion;
use cairn_proto::security::Right;
use s3s::dto::{
    DeleteMarkerEntry, ListObjectVersionsInput, ListObjectVersionsOutput, ObjectVersion, ObjectVersionStorageClass,
};
use s3s::xml::Serializer;
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

use super::list::query;
use crate::error::to_s3;
use crate::model::names::{bucket_marker, version_id};
use crate::model::object::{etag_of, owner, signed, to_s3_etag};
use crate::model::page_format::PageFormat;
use crate::model::version::stored_at;
use crate::response::LastElements;
use crate::store::{Caller, Query, Store};

pub(crate) async fn list(
    store: &Store,
    caller: &Caller,
    request: S3Request<ListObjectVersionsInput>,
) -> S3Result<S3Response<ListObjectVersionsOutput>> {
    let input = request.input;
    let (marker, format) =
        (bucket_marker(&input.bucket)?, PageFormat::new(input.max_keys, input.encoding_type.as_ref())?);
    let query = Query { root: marker.as_str(), ..query(format, [&input.prefix, &input.delimiter, &input.key_marker]) };
    let after_version = input.version_id_marker.as_deref().filter(|id| !id.is_empty()).map(version_id).transpose()?;
    if after_version.is_some() && query.after.is_empty() {
        return Err(s3_error!(InvalidArgument, "version-id-marker needs a key-marker"));
    }
    // Public access does not include this listing.
    caller.require(Right::List, &[query.root, query.prefix].concat())?;
    let list = async { store.list_versions(query, after_version).await.map_err(to_s3) };
    let page = store.in_bucket(&marker, list).await?;
    let mut response = S3Response::new(ListObjectVersionsOutput {
        prefix: Some(format.encode(query.prefix)),
        delimiter: format.encode_some(query.delimiter),
        key_marker: Some(format.encode(query.after)),
        max_keys: Some(format.limit.into()),
        is_truncated: Some(page.next.is_some()),
        next_key_marker: page.next.as_ref().map(|(name, _)| format.encode(name)),
        next_version_id_marker: page.next.and_then(|(_, id)| id).map(|id| id.to_string()),
        common_prefixes: Some(format.common_prefixes(&page.groups)),
        name: Some(input.bucket),
        version_id_marker: Some(input.version_id_marker.unwrap_or_default()),
        encoding_type: input.encoding_type,
        ..Default::default()
    });
    response.extensions.insert(elements(&page.versions, format)?);
    Ok(response)
}

/// Writes versions and delete markers in their common order, on which `mc undo` relies. `s3s` would separate them.
fn elements(versions: &[(String, ListedVersion)], format: PageFormat) -> S3Result<LastElements> {
    let mut elements = Vec::new();
    for (name, ListedVersion { version, entry, .. }) in versions {
        let (key, version_id) = (Some(format.encode(name)), Some(version.id().to_string()));
        let (is_latest, owner, last_modified) = (Some(version.is_latest), Some(owner()), Some(stored_at(version)));
        let mut writer = Serializer::new(&mut elements);
        let written = if let Some(file) = entry {
            let version = ObjectVersion {
                key,
                version_id,
                is_latest,
                owner,
                e_tag: Some(to_s3_etag(etag_of(file))),
                last_modified,
                size: Some(signed(file.entry.size_bytes)),
                storage_class: Some(ObjectVersionStorageClass::from_static(ObjectVersionStorageClass::STANDARD)),
                ..Default::default()
            };
            writer.content("Version", &version)
        } else {
            writer.content("DeleteMarker", &DeleteMarkerEntry { is_latest, key, last_modified, owner, version_id })
        };
        written.map_err(S3Error::internal_error)?;
    }
    Ok(LastElements(elements))
}
