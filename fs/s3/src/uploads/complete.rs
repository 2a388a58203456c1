//! `CompleteMultipartUpload`.

use std::sync::Arc;

use cairn_client::{
    ClientError, ETag, FoundBlob, Layout, Part, Precondition, RequestContext, UserAttributes, VersionLookup,
};
use cairn_proto::records::VersionId;
use cairn_proto::records::{Attributes, DELIMITER};
use cairn_proto::security::Requester;
use cairn_proto::wire::ObjectLock;
use futures_util::{StreamExt, TryStreamExt, stream};
use s3s::dto::{ChecksumType, CompleteMultipartUploadInput, CompleteMultipartUploadOutput, CompletedPart};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

use super::lifecycle::clean_up;
use super::part_record::PartRecord;
use super::upload::{Upload, UploadRecord};
use crate::error::to_s3;
use crate::model::checksum::{Algorithm, Checksum, checksum_fields, take_claims};
use crate::model::conditions::WriteCondition;
use crate::model::lock;
use crate::model::md5::Md5;
use crate::model::names::part_number;
use crate::model::object::{properties_of, signed, to_s3_etag};
use crate::model::part_sizes::PartSizes;
use crate::model::properties::Properties;
use crate::model::version::written_id;
use crate::request::object_url;
use crate::store::{Caller, Contents, Store, WritePlan};

/// Minimum size of each part except the last, as in S3.
const SMALLEST_PART_BYTES: u64 = 5 << 20;
/// Maximum number of parts that are looked up at a time.
const CONCURRENT_LOOKUPS: usize = 16;
/// Estimated memory for the metadata of one part.
const PART_RECORD_BYTES: usize = 4 << 10;

/// A part as the request lists it.
struct ListedPart {
    number: u16,
    etag: ETag,
    checksums: Vec<(Algorithm, String)>,
}

/// A validated request.
struct Completion {
    store: Store,
    caller: Caller,
    upload: Upload,
    condition: WriteCondition,
    parts: Vec<ListedPart>,
    /// The ETag that the object gets.
    etag: ETag,
    checksums: Vec<(Algorithm, String)>,
    checksum_type: Option<ChecksumType>,
    size_bytes: Option<i64>,
    /// Some clients repeat the lock with which they created the upload.
    lock: Option<ObjectLock>,
}

/// The object that an upload has become.
struct Completed {
    checksum: Option<Checksum>,
    version: Option<VersionId>,
}

pub(crate) async fn complete(
    store: &Store,
    caller: &Caller,
    request: S3Request<CompleteMultipartUploadInput>,
) -> S3Result<S3Response<CompleteMultipartUploadOutput>> {
    let S3Request { mut input, headers, mut extensions, .. } = request;
    let upload = Upload::new(caller, &input.bucket, &input.key, &input.upload_id)?;
    let parts = match listed_parts(input.multipart_upload.take().and_then(|list| list.parts).unwrap_or_default()) {
        Ok(parts) => parts,
        Err(error) => return upload.record(store).await.and(Err(error)),
    };
    let requester: Requester = extensions.remove().unwrap_or_default();
    // This releases the memory for the parsed list.
    drop(extensions);
    let completion = Completion {
        store: store.clone(),
        caller: caller.clone(),
        upload,
        condition: WriteCondition::of_request(&headers)?,
        etag: etag_of_parts(&parts),
        parts,
        checksums: take_claims(checksum_fields!(input)),
        checksum_type: input.checksum_type,
        size_bytes: input.mpu_object_size,
        lock: lock::of_request(&headers)?,
    };
    let mut output = CompleteMultipartUploadOutput {
        location: Some(object_url(&store.options, &headers, &input.bucket, &input.key)),
        bucket: Some(input.bucket),
        key: Some(input.key),
        e_tag: Some(to_s3_etag(completion.etag)),
        ..Default::default()
    };
    // A task of its own, so that the parts are also deleted if the client disconnects.
    let task = cairn_proto::spawn(RequestContext::on_behalf_of(&requester, async move { completion.run().await }));
    let completed = task.await.map_err(S3Error::internal_error)??;
    output.version_id = written_id(completed.version);
    if let Some(checksum) = completed.checksum {
        checksum.write_to(checksum_fields!(output));
        output.checksum_type = Some(ChecksumType::from_static(checksum.scheme().kind()));
    }
    Ok(S3Response::new(output))
}

fn listed_parts(parts: Vec<CompletedPart>) -> S3Result<Vec<ListedPart>> {
    let listed = parts.into_iter().map(|mut part| {
        let number = part_number(part.part_number.unwrap_or(0))?;
        let etag =
            part.e_tag.as_ref().and_then(|etag| etag.value().parse().ok()).ok_or_else(|| invalid_part(number))?;
        Ok(ListedPart { number, etag, checksums: take_claims(checksum_fields!(part)) })
    });
    let listed: Vec<ListedPart> = listed.collect::<S3Result<_>>()?;
    if listed.is_empty() {
        return Err(s3_error!(MalformedXML, "the request must list at least one part"));
    }
    if !listed.is_sorted_by(|first, second| first.number < second.number) {
        return Err(s3_error!(InvalidPartOrder, "the part numbers must ascend"));
    }
    Ok(listed)
}

fn etag_of_parts(parts: &[ListedPart]) -> ETag {
    let hashes: Vec<u8> = parts.iter().flat_map(|part| part.etag.hash).collect();
    ETag { hash: Md5::checksum(&hashes), parts: parts.len().try_into().expect("the part numbers are distinct") }
}

fn invalid_part(number: u16) -> S3Error {
    s3_error!(InvalidPart, "part {number} was not uploaded, or has another ETag or checksum")
}

fn all_match(claims: &[(Algorithm, String)], checksum: Option<&Checksum>) -> bool {
    let matches = |algorithm, text| checksum.is_some_and(|own| own.algorithm == algorithm && own.matches(text));
    claims.iter().all(|(algorithm, text)| matches(*algorithm, text))
}

impl Completion {
    /// Completes the upload. Also succeeds if an equal request already has.
    async fn run(&self) -> S3Result<Completed> {
        match self.commit().await {
            Ok(completed) => {
                clean_up(&self.store, self.upload.id).await;
                Ok(completed)
            }
            Err(error) if error.status_code().is_some_and(|status| status.is_server_error()) => Err(error),
            Err(error) => self.earlier_result().await?.ok_or(error),
        }
    }

    /// Returns the object if this upload created it from the same parts. The caller can edit its properties, so
    /// they may decide the response, but never a change.
    async fn earlier_result(&self) -> S3Result<Option<Completed>> {
        if self.store.client.entry(&self.upload.key).await.map_err(to_s3)?.is_some() {
            return Ok(None);
        }
        let found = self.store.client.version_attributes(&self.upload.name.key, None).await.map_err(to_s3)?;
        let VersionLookup::Found((file, attributes), version) = found else { return Ok(None) };
        let Properties { checksum, upload, .. } = properties_of(&file, &attributes);
        let is_own = file.etag == Some(self.etag) && upload == Some(self.upload.id);
        Ok(is_own.then_some(Completed { checksum, version: version.map(|version| version.id()) }))
    }

    async fn commit(&self) -> S3Result<Completed> {
        let Self { store, upload, .. } = self;
        let (record, is_public) = upload.record_with_acl(store).await?;
        if !lock::covers(record.lock, self.lock) {
            return Err(s3_error!(
                InvalidRequest,
                "the upload was created without this lock; set it in CreateMultipartUpload"
            ));
        }
        let plan = WritePlan::object(store, &self.caller, &upload.name, &self.condition, record.lock).await?;
        let plan = plan.publishing(store, &self.caller, &upload.name, is_public).await?;
        let plan = plan.requiring(upload.key.clone()).deleting(upload.key.clone());
        let _memory = store.part_records.take(self.parts.len() * PART_RECORD_BYTES).await?;
        let lookups = stream::iter(0..self.parts.len()).map(|index| self.find_part(index));
        let (blobs, records): (Vec<_>, Vec<_>) = lookups.buffered(CONCURRENT_LOOKUPS).try_collect().await?;
        let sizes: Vec<u64> = blobs.iter().map(|blob| blob.blob().size_bytes).collect();
        if self.size_bytes.is_some_and(|claimed| claimed != signed(sizes.iter().sum())) {
            return Err(s3_error!(InvalidRequest, "x-amz-mp-object-size is not the total size of the parts"));
        }
        let checksums = records.iter().filter_map(|part| record.checksum.and(part.checksum.as_ref()));
        let properties = Properties {
            checksum: self.checksum(&record, &records, &sizes)?,
            headers: record.headers,
            tags: record.tags,
            upload: Some(upload.id),
            part_sizes: PartSizes::new(&sizes),
            part_checksums: checksums.flat_map(Checksum::value).copied().collect(),
        };
        let contents = self.join(&blobs, &records, record.layout).await.map_err(|error| plan.explain(error))?;
        let user_attributes = properties.encode_into(&UserAttributes::default())?;
        let plan = match strictest_access(&blobs) {
            Some(access) if !upload.name.key.as_str().ends_with(DELIMITER) => plan.copying_access(access),
            _ => plan,
        };
        let committed = plan.commit(store, contents, Some(self.etag), user_attributes).await?;
        Ok(Completed { checksum: properties.checksum, version: committed.version })
    }

    async fn find_part(&self, index: usize) -> S3Result<(Arc<FoundBlob>, PartRecord)> {
        let ListedPart { number, etag, checksums } = &self.parts[index];
        let blob = self.store.client.look_up(&self.upload.id.part(*number)).await.map_err(to_s3)?;
        let blob = blob.filter(|blob| blob.stamped_entry().etag == Some(*etag)).ok_or_else(|| invalid_part(*number))?;
        let record = PartRecord::decode(blob.user_attributes());
        if !all_match(checksums, record.checksum.as_ref()) {
            return Err(invalid_part(*number));
        }
        if blob.blob().size_bytes < SMALLEST_PART_BYTES && index + 1 < self.parts.len() {
            return Err(s3_error!(EntityTooSmall, "part {number} has less than 5 MiB, and is not the last"));
        }
        Ok((Arc::new(blob), record))
    }

    /// Returns the object's checksum, and fails unless it is the one that the request claims.
    fn checksum(&self, upload: &UploadRecord, parts: &[PartRecord], sizes: &[u64]) -> S3Result<Option<Checksum>> {
        let Some(scheme) = upload.checksum else {
            if self.checksums.is_empty() {
                return Ok(None);
            }
            return Err(s3_error!(InvalidRequest, "the upload was created without a checksum algorithm"));
        };
        if self.checksum_type.as_ref().is_some_and(|kind| kind.as_str() != scheme.kind()) {
            return Err(s3_error!(BadDigest, "the upload was created with the checksum type {}", scheme.kind()));
        }
        let summands = parts.iter().zip(sizes).zip(&self.parts).map(|((part, size), listed)| {
            let checksum = part.checksum.as_ref().filter(|checksum| checksum.algorithm == scheme.algorithm);
            Ok((checksum.ok_or_else(|| invalid_part(listed.number))?, *size))
        });
        let checksum = scheme.combine(&summands.collect::<S3Result<Vec<_>>>()?);
        if !all_match(&self.checksums, Some(&checksum)) {
            return Err(s3_error!(BadDigest, "the object does not match the checksum in the request"));
        }
        Ok(Some(checksum))
    }

    /// Joins the extents of the parts. If their sizes do not allow that, writes their bytes again.
    async fn join(
        &self,
        blobs: &[Arc<FoundBlob>],
        records: &[PartRecord],
        layout: Layout,
    ) -> Result<Contents, ClientError> {
        let (client, mut offset, mut parts) = (&self.store.client, 0, Vec::with_capacity(blobs.len()));
        for ((blob, record), listed) in blobs.iter().zip(records).zip(&self.parts) {
            let digest_at = record.digest_at(offset, blob, &layout).map(|digest| (offset, digest));
            let mut part = Part::new(self.upload.id.part(listed.number), blob.blob().id);
            part.digest_at = digest_at;
            parts.push(part);
            offset += blob.blob().size_bytes;
        }
        match client.concatenation(&parts, blobs).await {
            Err(ClientError::InvalidRequest { why }) => tracing::debug!(why, "copying the parts of an upload"),
            // Neither a full quota nor `worm` refuses a transaction that names an existing blob.
            joined => {
                return Ok(Contents::Shared(
                    joined?.adoptable(parts[0].key.clone(), Precondition::Blob(parts[0].blob)),
                ));
            }
        }
        let mut writer = Box::new(client.writer(self.upload.name.key.clone(), Precondition::None, Some(layout)));
        for blob in blobs {
            writer.write_blob(Arc::clone(blob)).await?;
        }
        Ok(Contents::Written(writer))
    }
}

/// Returns the owner of the most private of `parts`, and the permissions that all have. A copied part has those of its
/// source.
fn strictest_access(parts: &[Arc<FoundBlob>]) -> Option<Attributes> {
    let all = || parts.iter().map(|part| part.entry().attributes);
    let strictest = all().min_by_key(|part| (part.mode & 0o077).count_ones())?;
    Some(all().fold(strictest, |access, part| access.narrowed_to(part.mode)))
}
