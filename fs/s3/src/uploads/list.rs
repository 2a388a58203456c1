//! `ListParts` and `ListMultipartUploads`.

use cairn_client::UserAttributes;
use cairn_proto::records::StampedEntry;
use cairn_proto::security::Right;
use futures_util::{StreamExt, TryStreamExt, stream};
use s3s::dto::{
    ChecksumType, Initiator, ListMultipartUploadsInput, ListMultipartUploadsOutput, ListPartsInput, ListPartsOutput,
    MultipartUpload, Owner, Part, StorageClass,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use super::part_record::PartRecord;
use super::upload::{Upload, list_parts};
use crate::error::to_s3;
use crate::model::checksum::checksum_fields;
use crate::model::names::{ID_SEPARATOR, ID_SUFFIX_BYTES, PARTS_LIMIT, UploadId, bucket_marker, uploads_of};
use crate::model::object::{etag_of, last_modified, owner, signed, to_s3_etag};
use crate::model::page_format::PageFormat;
use crate::objects::list::query;
use crate::store::{Caller, Query, Store};

/// Maximum number of checksums of parts that are looked up at a time.
const CONCURRENT_LOOKUPS: usize = 16;
/// Sorts after every upload id.
const AFTER_ALL_IDS: &str = "~";

pub(crate) async fn parts(
    store: &Store,
    caller: &Caller,
    request: S3Request<ListPartsInput>,
) -> S3Result<S3Response<ListPartsOutput>> {
    let input = request.input;
    let upload = Upload::new(caller, &input.bucket, &input.key, &input.upload_id)?;
    let (limit, record) = (PageFormat::new(input.max_parts, None)?.limit, upload.record(store).await?);
    let after = u16::try_from(input.part_number_marker.unwrap_or(0).min(PARTS_LIMIT.into()));
    let after = after.map_err(|_| s3_error!(InvalidArgument, "part-number-marker must not be negative"))?;
    let (stored, is_truncated) = list_parts(store, upload.id, after, limit).await.map_err(to_s3)?;
    let next_marker = stored.last().map_or(after, |(number, _)| *number);
    let (id, has_checksums) = (upload.id, record.checksum.is_some());
    let parts = stream::iter(stored).map(|(number, part)| describe_part(store, id, number, part, has_checksums));
    Ok(S3Response::new(ListPartsOutput {
        parts: Some(parts.buffered(CONCURRENT_LOOKUPS).try_collect().await?),
        is_truncated: Some(is_truncated),
        max_parts: Some(limit.into()),
        part_number_marker: Some(after.into()),
        next_part_number_marker: Some(next_marker.into()),
        checksum_algorithm: record.checksum.map(|scheme| scheme.algorithm.to_s3()),
        checksum_type: record.checksum.map(|scheme| ChecksumType::from_static(scheme.kind())),
        initiator: Some(initiator()),
        owner: Some(owner()),
        storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
        bucket: Some(input.bucket),
        key: Some(input.key),
        upload_id: Some(input.upload_id),
        ..Default::default()
    }))
}

async fn describe_part(
    store: &Store,
    id: UploadId,
    number: u16,
    listed: StampedEntry,
    has_checksum: bool,
) -> S3Result<Part> {
    let found = if has_checksum { store.client.user_attributes(&id.part(number)).await.map_err(to_s3)? } else { None };
    let (file, attributes) = found.unwrap_or((listed, UserAttributes::default()));
    let mut part = Part {
        part_number: Some(number.into()),
        e_tag: Some(to_s3_etag(etag_of(&file))),
        last_modified: Some(last_modified(&file.entry.attributes)),
        size: Some(signed(file.entry.size_bytes)),
        ..Default::default()
    };
    if let Some(checksum) = PartRecord::decode(&attributes).checksum {
        checksum.write_to(checksum_fields!(part));
    }
    Ok(part)
}

pub(crate) async fn uploads(
    store: &Store,
    caller: &Caller,
    request: S3Request<ListMultipartUploadsInput>,
) -> S3Result<S3Response<ListMultipartUploadsOutput>> {
    let input = request.input;
    let format = PageFormat::new(input.max_uploads, input.encoding_type.as_ref())?;
    let query = query(format, [&input.prefix, &input.delimiter, &input.key_marker]);
    let (marker, root) = (bucket_marker(&input.bucket)?, uploads_of(&input.bucket));
    caller.require(Right::List, &[marker.as_str(), query.prefix].concat())?;
    let id_marker = input.upload_id_marker.as_deref().filter(|id| !id.is_empty()).unwrap_or(AFTER_ALL_IDS);
    let after = format!("{}{ID_SEPARATOR}{id_marker}", query.after);
    let after = if query.after.is_empty() { "" } else { &after };
    let stored = Query { root: &root, after, suffix_bytes: ID_SUFFIX_BYTES, ..query };
    let page = store.in_bucket(&marker, async { store.list(stored).await.map_err(to_s3) }).await?;
    let uploads = page.files.iter().filter_map(|(stored_name, record)| {
        let (name, id) = UploadId::split_from(stored_name).filter(|(name, _)| name.starts_with(query.prefix))?;
        Some(MultipartUpload {
            key: Some(format.encode(name)),
            upload_id: Some(id.to_string()),
            initiated: Some(last_modified(&record.entry.attributes)),
            initiator: Some(initiator()),
            owner: Some(owner()),
            storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
            ..Default::default()
        })
    });
    let next =
        page.next.as_deref().map(|next| UploadId::split_from(next).map_or((next, None), |(name, id)| (name, Some(id))));
    Ok(S3Response::new(ListMultipartUploadsOutput {
        uploads: Some(uploads.collect()),
        common_prefixes: Some(format.common_prefixes(&page.groups)),
        prefix: format.encode_some(query.prefix),
        delimiter: format.encode_some(query.delimiter),
        key_marker: Some(format.encode(query.after)),
        max_uploads: Some(format.limit.into()),
        is_truncated: Some(next.is_some()),
        next_key_marker: next.map(|(name, _)| format.encode(name)),
        next_upload_id_marker: next.map(|(_, id)| id.map_or_default(|id| id.to_string())),
        upload_id_marker: Some(input.upload_id_marker.unwrap_or_default()),
        bucket: Some(input.bucket),
        encoding_type: input.encoding_type,
        request_charged: None,
    }))
}

fn initiator() -> Initiator {
    let Owner { display_name, id } = owner();
    Initiator { display_name, id }
}
