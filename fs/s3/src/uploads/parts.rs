//! `UploadPart` and `UploadPartCopy`.

use std::ops::Range;
use std::sync::Arc;

use cairn_client::{BlobWriter, Composition, FoundBlob, Key, KeyEntry, Layout, OffsetDigests, Precondition};
use cairn_codec::{Digest, HashedRow};
use s3s::dto::{self, CopyPartResult, UploadPartCopyInput, UploadPartCopyOutput, UploadPartInput, UploadPartOutput};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use super::part_record::{PartRecord, likely_offsets};
use super::upload::{Upload, UploadRecord, stored_parts};
use crate::error::to_s3;
use crate::model::body_check::{BodyCheck, Hashes};
use crate::model::checksum::checksum_fields;
use crate::model::names::part_number;
use crate::model::object::{last_modified, to_s3_etag};
use crate::model::version::read_id;
use crate::objects::copy::open_source;
use crate::store::{Caller, Contents, RequestBody, SIZE_LIMIT_BYTES, Store, WritePlan};

pub(crate) async fn upload(
    store: &Store,
    caller: &Caller,
    request: S3Request<UploadPartInput>,
) -> S3Result<S3Response<UploadPartOutput>> {
    let input = &request.input;
    let upload = Upload::new(caller, &input.bucket, &input.key, &input.upload_id)?;
    let (number, record) = (part_number(input.part_number)?, upload.record(store).await?);
    let body = RequestBody::of_request(&request, record.algorithm())?;
    let part = NewPart::plan(store, caller, &upload, number, body.min_bytes()).await?;
    let mut writer = part.writer(record.layout);
    let hashes = body.write_to(&mut writer, store, &part.plan).await?;
    let digests = writer.finish_part().await.map_err(to_s3)?;
    part.commit(Contents::Written(writer), &hashes, digests).await?;
    let mut output = UploadPartOutput { e_tag: Some(to_s3_etag(hashes.etag)), ..Default::default() };
    if let Some(checksum) = hashes.checksum {
        checksum.write_to(checksum_fields!(output));
    }
    Ok(S3Response::new(output))
}

pub(crate) async fn copy(
    store: &Store,
    caller: &Caller,
    request: S3Request<UploadPartCopyInput>,
) -> S3Result<S3Response<UploadPartCopyOutput>> {
    let S3Request { input, headers, .. } = request;
    let upload = Upload::new(caller, &input.bucket, &input.key, &input.upload_id)?;
    let (number, record) = (part_number(input.part_number)?, upload.record(store).await?);
    let (source_name, (source, source_version)) = open_source(store, caller, &input.copy_source, &headers).await?;
    let range = source_range(input.copy_source_range.as_deref(), source.blob().size_bytes)?;
    let mut part = NewPart::plan(store, caller, &upload, number, range.end - range.start).await?;
    part.plan = part.plan.copying_access(source.entry().attributes);
    let (contents, hashes, digests) = part.copy(&record, (&source_name.key, source), &range).await?;
    let entry = part.commit(contents, &hashes, digests).await?;
    let mut result = CopyPartResult {
        e_tag: Some(to_s3_etag(hashes.etag)),
        last_modified: Some(last_modified(&entry.attributes)),
        ..Default::default()
    };
    if let Some(checksum) = hashes.checksum {
        checksum.write_to(checksum_fields!(result));
    }
    Ok(S3Response::new(UploadPartCopyOutput {
        copy_part_result: Some(result),
        copy_source_version_id: read_id(source_version),
        ..Default::default()
    }))
}

/// Validates `x-amz-copy-source-range`. Unlike that of a read, it must have both ends and lie within the object.
fn source_range(header: Option<&str>, size_bytes: u64) -> S3Result<Range<u64>> {
    let range = match header.map(dto::Range::parse) {
        None => 0..size_bytes,
        Some(Ok(dto::Range::Int { first, last: Some(last) })) if last < size_bytes => first..last + 1,
        Some(Ok(dto::Range::Int { last: Some(_), .. })) => {
            let mut error = s3_error!(InvalidRange, "the range is outside the source's {size_bytes} bytes");
            error.set_status_code(http::StatusCode::BAD_REQUEST);
            return Err(error);
        }
        Some(_) => return Err(s3_error!(InvalidArgument, "x-amz-copy-source-range must be bytes=first-last")),
    };
    if range.end - range.start > SIZE_LIMIT_BYTES {
        return Err(s3_error!(EntityTooLarge, "a part may have at most 5 GiB; copy the source in ranges"));
    }
    Ok(range)
}

/// A part whose contents are still missing.
struct NewPart<'a> {
    store: &'a Store,
    upload: &'a Upload,
    plan: WritePlan,
    offsets: Vec<u64>,
}

impl<'a> NewPart<'a> {
    async fn plan(
        store: &'a Store,
        caller: &Caller,
        upload: &'a Upload,
        number: u16,
        size_bytes: u64,
    ) -> S3Result<Self> {
        check_quotas(store, upload, number, size_bytes).await?;
        let first = if number > 1 { store.client.entry(&upload.id.part(1)).await.map_err(to_s3)? } else { None };
        let offsets = likely_offsets(number, size_bytes, first.map(|first| first.size_bytes));
        // Deleting an earlier part with this number in the same command also works under `worm`.
        let key = upload.id.part(number);
        let plan = WritePlan::internal(caller, &upload.name.marker, key.clone());
        Ok(Self { store, upload, plan: plan.requiring(upload.key.clone()).deleting(key), offsets })
    }

    fn writer(&self, layout: Layout) -> Box<BlobWriter> {
        // The transaction is opened for a key that never exists, because `worm` would refuse one for an existing part.
        let writer = self.store.client.writer(self.upload.id.parts(), Precondition::None, Some(layout));
        Box::new(writer.for_offsets(self.offsets.iter().copied()))
    }

    /// Reads `range` of `source` for its hashes. The part shares the source's chunks if the range consists of whole
    /// rows in the upload's layout, and no placement rule forbids it. Otherwise the bytes are written again.
    async fn copy(
        &self,
        record: &UploadRecord,
        (source_key, source): (&Key, Arc<FoundBlob>),
        range: &Range<u64>,
    ) -> S3Result<(Contents, Hashes, OffsetDigests)> {
        let (layout, row_size) = (record.layout, record.layout.row_size_bytes() as u64);
        let ends_at_row = range.end.is_multiple_of(row_size) || range.end == source.blob().size_bytes;
        let may_share =
            self.store.client.may_share_blob(source_key, &source, &self.upload.name.key).await.map_err(to_s3)?;
        let can_share =
            may_share && source.layout() == Some(&layout) && range.start.is_multiple_of(row_size) && ends_at_row;
        let mut writer = (!can_share).then(|| self.writer(layout));
        let (mut check, mut digest) = (BodyCheck::hashing(record.algorithm()), Digest::ZERO);
        let mut digests = OffsetDigests::new(self.offsets.iter().copied());
        let reader = self.store.client.reader_until(Arc::clone(&source), range.end);
        for (index, offset) in (0..).zip(range.clone().step_by(layout.row_size_bytes())) {
            let length = usize::try_from(range.end - offset).unwrap_or(usize::MAX).min(layout.row_size_bytes());
            let row = reader.read(offset, length).await.map_err(to_s3)?;
            check.update(&row);
            if let Some(writer) = &mut writer {
                writer.write(&row).await.map_err(to_s3)?;
            } else if !source.is_hole(offset / row_size) {
                let hashed = HashedRow::new(&row);
                digest.add(&hashed.digest_at(index));
                digests.add_row(&hashed, index, row_size);
            }
            // Cached rows and holes are read without waiting, which would keep other requests off this thread.
            tokio::task::yield_now().await;
        }
        let hashes = check.finish(None)?;
        let Some(mut writer) = writer else {
            return Ok((Contents::Shared(Composition::of_rows(source, &layout, range, digest)), hashes, digests));
        };
        let digests = writer.finish_part().await.map_err(to_s3)?;
        Ok((Contents::Written(writer), hashes, digests))
    }

    async fn commit(&self, contents: Contents, hashes: &Hashes, digests: OffsetDigests) -> S3Result<KeyEntry> {
        let record = PartRecord { checksum: hashes.checksum.clone(), digests };
        Ok(self.plan.commit(self.store, contents, Some(hashes.etag), record.encode()?).await?.entry)
    }
}

/// Fails if the parts would exceed a quota of the object, so that no data is sent in vain.
/// The parts are listed only if an estimate from the part number exceeds the quota.
async fn check_quotas(store: &Store, upload: &Upload, number: u16, size_bytes: u64) -> S3Result {
    if store.client.check_quotas(&upload.name.key, size_bytes * u64::from(number)).await.is_ok() {
        return Ok(());
    }
    let others = stored_parts(store, upload.id).await.map_err(to_s3)?.into_iter().filter(|(other, _)| *other != number);
    let total_bytes = size_bytes + others.map(|(_, part)| part.entry.size_bytes).sum::<u64>();
    store.client.check_quotas(&upload.name.key, total_bytes).await.map_err(to_s3)
}
