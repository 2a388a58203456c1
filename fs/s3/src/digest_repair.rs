//! Corrects the digest of an object whose data is intact. Release 48d3273 recorded a wrong one if the parts of an open
//! upload were recoded.

use std::sync::Arc;

use cairn_client::{Client, ClientError, FoundBlob, Key};
use cairn_proto::records::ETag;

use super::model::md5::Md5;
use super::model::object::properties_of;

const OPERATION: &str = "repair the digest";
/// The number of leading bytes of a blob's id that hold its time.
const ID_TIME_BYTES: usize = 6;

/// Records the digest of the data under `key`, and returns false if it was right already. The data must match its ETag.
/// If that cannot be computed and `allows_no_etag` is set, all chunks must match their own digests instead.
pub async fn repair_digest(client: &Client, key: &Key, allows_no_etag: bool) -> Result<bool, ClientError> {
    let found = Arc::new(client.look_up(key).await?.ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })?);
    let reader = client.reader(Arc::clone(&found));
    let Some(digest) = reader.verified_rows().differing_digest().await? else { return Ok(false) };
    client.check_replace(key, OPERATION).await?;
    match matches_etag(client, &found).await? {
        Some(true) => {}
        Some(false) => return Err(refused("the data does not match its ETag; rewrite the file from its source")),
        None if allows_no_etag => check_chunks(client, &found).await?,
        None => {
            return Err(refused(
                "the file has no ETag, or its part sizes are unknown; check its contents, and add --without-etag",
            ));
        }
    }
    client.replace_digest(key, &found, digest).await.map(|()| true)
}

/// Returns `None` if the file has no ETag, or the sizes of its parts are not known.
async fn matches_etag(client: &Client, found: &Arc<FoundBlob>) -> Result<Option<bool>, ClientError> {
    let (file, size_bytes) = (found.stamped_entry(), found.blob().size_bytes);
    // A recoding stores the ETag that was derived from the old blob's id. The new id begins with the same time.
    let is_derived =
        |etag: &ETag| etag.parts == 1 && etag.hash[..ID_TIME_BYTES] == file.entry.blob.as_bytes()[..ID_TIME_BYTES];
    let Some(etag) = file.etag.filter(|etag| !is_derived(etag)) else { return Ok(None) };
    let sizes = properties_of(&file, found.user_attributes()).part_sizes;
    let range_of = |number| if etag.parts <= 1 { Some(0..size_bytes) } else { sizes.range_of(number) };
    let parts: Option<Vec<_>> = (1..=etag.parts.max(1)).map(range_of).collect();
    let Some(parts) = parts.filter(|parts| parts.last().is_some_and(|last| last.end == size_bytes)) else {
        return Ok(None);
    };
    let (reader, mut hashes) = (client.reader(Arc::clone(found)), Vec::new());
    let row_size = found.layout().copied().unwrap_or_default().row_size_bytes();
    for part in parts {
        let mut hash = Md5::new();
        for offset in part.clone().step_by(row_size) {
            let length = usize::try_from(part.end - offset).unwrap_or(usize::MAX).min(row_size);
            hash.update(&reader.read(offset, length).await?);
        }
        hashes.extend(hash.finalize());
    }
    Ok(Some(if etag.parts == 0 { hashes == etag.hash } else { Md5::checksum(&hashes) == etag.hash }))
}

async fn check_chunks(client: &Client, found: &FoundBlob) -> Result<(), ClientError> {
    for segment in found.segments() {
        for chunk in (0..segment.chunks.len()).filter(|chunk| segment.chunks[*chunk].place.is_some()) {
            if client.check_chunk(found, segment, chunk).await?.is_err() {
                return Err(refused("a chunk is damaged or unavailable; run `cairn fsck --deep`"));
            }
        }
    }
    Ok(())
}

fn refused(why: &str) -> ClientError {
    ClientError::Refused { what: OPERATION, why: why.to_owned() }
}
