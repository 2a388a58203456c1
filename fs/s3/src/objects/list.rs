//! The two listings of current objects.

use base64_simd::URL_SAFE_NO_PAD;
use cairn_proto::security::Right;
use cairn_proto::wire::PublicAction;
use s3s::dto::{
    ListObjectsInput, ListObjectsOutput, ListObjectsV2Input, ListObjectsV2Output, Object, ObjectStorageClass,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::error::to_s3;
use crate::model::names::bucket_marker;
use crate::model::object::{etag_of, last_modified, owner, signed, to_s3_etag};
use crate::model::page_format::PageFormat;
use crate::store::{Caller, Page, Query, Store};

pub(crate) async fn version_1(
    store: &Store,
    caller: &Caller,
    request: S3Request<ListObjectsInput>,
) -> S3Result<S3Response<ListObjectsOutput>> {
    let input = request.input;
    let format = PageFormat::new(input.max_keys, input.encoding_type.as_ref())?;
    let query = query(format, [&input.prefix, &input.delimiter, &input.marker]);
    let page = list(store, caller, &input.bucket, query).await?;
    Ok(S3Response::new(ListObjectsOutput {
        // botocore decodes every other name of this listing.
        prefix: Some(format.encode_sparingly(query.prefix)),
        delimiter: format.encode_some(query.delimiter),
        marker: Some(format.encode(query.after)),
        max_keys: Some(format.limit.into()),
        is_truncated: Some(page.next.is_some()),
        next_marker: page.next.as_deref().map(|name| format.encode(name)),
        contents: Some(objects(&page, format, true)),
        common_prefixes: Some(format.common_prefixes(&page.groups)),
        name: Some(input.bucket),
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

pub(crate) async fn version_2(
    store: &Store,
    caller: &Caller,
    request: S3Request<ListObjectsV2Input>,
) -> S3Result<S3Response<ListObjectsV2Output>> {
    let input = request.input;
    let format = PageFormat::new(input.max_keys, input.encoding_type.as_ref())?;
    let token = input.continuation_token.as_deref().filter(|token| !token.is_empty());
    let after = token.map(decode_token).transpose()?.or_else(|| input.start_after.clone());
    let query = query(format, [&input.prefix, &input.delimiter, &after]);
    let page = list(store, caller, &input.bucket, query).await?;
    Ok(S3Response::new(ListObjectsV2Output {
        prefix: Some(format.encode(query.prefix)),
        delimiter: format.encode_some(query.delimiter),
        start_after: input.start_after.as_deref().map(|name| format.encode(name)),
        max_keys: Some(format.limit.into()),
        key_count: (page.files.len() + page.groups.len()).try_into().ok(),
        is_truncated: Some(page.next.is_some()),
        next_continuation_token: page.next.as_ref().map(|name| URL_SAFE_NO_PAD.encode_to_string(name)),
        contents: Some(objects(&page, format, input.fetch_owner == Some(true))),
        common_prefixes: Some(format.common_prefixes(&page.groups)),
        name: Some(input.bucket),
        continuation_token: input.continuation_token,
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

/// Returns the query, without its root, for a request's prefix, delimiter and marker.
pub(crate) fn query(format: PageFormat, texts: [&Option<String>; 3]) -> Query<'_> {
    let [prefix, delimiter, after] = texts.map(|text| text.as_deref().unwrap_or_default());
    Query { prefix, delimiter, after, limit: format.limit.into(), ..Query::default() }
}

async fn list(store: &Store, caller: &Caller, bucket: &str, query: Query<'_>) -> S3Result<Page> {
    let marker = bucket_marker(bucket)?;
    let start = [marker.as_str(), query.prefix].concat();
    store.unless_public(caller.require(Right::List, &start), &marker, PublicAction::List, &start).await?;
    let query = Query { root: marker.as_str(), dates_versions: true, ..query };
    store.in_bucket(&marker, async { store.list(query).await.map_err(to_s3) }).await
}

fn objects(page: &Page, format: PageFormat, with_owner: bool) -> Vec<Object> {
    let files = page.files.iter();
    let objects = files.map(|(name, file)| Object {
        key: Some(format.encode(name)),
        e_tag: Some(to_s3_etag(etag_of(file))),
        last_modified: Some(last_modified(&file.entry.attributes)),
        size: Some(signed(file.entry.size_bytes)),
        owner: with_owner.then(owner),
        storage_class: Some(ObjectStorageClass::from_static(ObjectStorageClass::STANDARD)),
        ..Default::default()
    });
    objects.collect()
}

fn decode_token(token: &str) -> S3Result<String> {
    let name = URL_SAFE_NO_PAD.decode_to_vec(token).ok().and_then(|name| String::from_utf8(name).ok());
    name.ok_or_else(|| s3_error!(InvalidArgument, "the continuation token is not valid"))
}
