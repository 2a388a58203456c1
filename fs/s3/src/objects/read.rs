//! `GetObject` and `HeadObject`.

use std::ops::Range;

use cairn_client::UserAttributes;
use cairn_proto::records::StampedEntry;
use cairn_proto::security::Right;
use cairn_proto::wire::ObjectVersion;
use http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, EXPIRES, LAST_MODIFIED,
};
use http::{HeaderMap, HeaderValue, Uri};
use s3s::dto::{self, GetObjectInput, GetObjectOutput, HeadObjectInput, HeadObjectOutput, TimestampFormat};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

use crate::error::{precondition_failed, to_s3};
use crate::model::conditions::{Verdict, allows_range, check_read};
use crate::model::lock;
use crate::model::names::{ObjectName, part_number};
use crate::model::object::{date_header, etag_of, properties_of};
use crate::model::part_sizes::PartSizes;
use crate::model::properties::tags_of;
use crate::model::stored_headers::CONTENT_HEADERS;
use crate::model::tags::TAGGING_HEADER;
use crate::model::version::{Versioned, add_id, modified, read_id, require_found};
use crate::request::Parameters;
use crate::store::{Caller, Store};

pub(crate) async fn get(
    store: &Store,
    caller: &Caller,
    request: S3Request<GetObjectInput>,
) -> S3Result<S3Response<GetObjectOutput>> {
    let GetObjectInput { bucket, key, range, part_number, version_id, .. } = &request.input;
    let name = ObjectName::of_version(bucket, key, version_id.as_deref())?;
    let (blob, version) = store.open_for(caller, &name).await?;
    check_overrides(caller, &name, &request.uri)?;
    let selection = Selection::new(*range, *part_number)?;
    let (mut headers, range) = describe(&request, selection, &blob.stamped_entry(), version, blob.user_attributes())?;
    headers.extend(tag_headers(caller, &name, &request.headers, blob.user_attributes())?);
    headers.extend(version_headers(caller, &name, version)?);
    let body = store.download(caller, name, blob, range).await?;
    Ok(S3Response::with_headers(GetObjectOutput { body: Some(body.into()), ..Default::default() }, headers))
}

pub(crate) async fn head(
    store: &Store,
    caller: &Caller,
    request: S3Request<HeadObjectInput>,
) -> S3Result<S3Response<HeadObjectOutput>> {
    let HeadObjectInput { bucket, key, range, part_number, version_id, .. } = &request.input;
    let name = ObjectName::of_version(bucket, key, version_id.as_deref())?;
    let ((file, attributes), version) = if caller.may(Right::Read, name.key.as_str()) {
        find(store, caller, &name).await?
    } else {
        let (blob, version) = store.open_for(caller, &name).await?;
        ((blob.stamped_entry(), blob.user_attributes().clone()), version)
    };
    check_overrides(caller, &name, &request.uri)?;
    let (mut headers, _) = describe(&request, Selection::new(*range, *part_number)?, &file, version, &attributes)?;
    headers.extend(tag_headers(caller, &name, &request.headers, &attributes)?);
    headers.extend(version_headers(caller, &name, version)?);
    Ok(S3Response::with_headers(HeadObjectOutput::default(), headers))
}

/// Refuses `response-*` in a public read. Anyone could otherwise make a link that serves an image as a web page.
fn check_overrides(caller: &Caller, name: &ObjectName, uri: &Uri) -> S3Result {
    if !caller.may(Right::Read, name.key.as_str())
        && Parameters::of(uri).iter().any(|(name, _)| name.starts_with("response-"))
    {
        return Err(s3_error!(InvalidRequest, "the parameters response-* need a signature with the read right"));
    }
    Ok(())
}

/// Returns the number of an object's tags, and the tags if the request asks as `mc` does. Tags are never public.
fn tag_headers(
    caller: &Caller,
    name: &ObjectName,
    request: &HeaderMap,
    attributes: &UserAttributes,
) -> S3Result<HeaderMap> {
    let (tags, mut headers) = (tags_of(attributes), HeaderMap::new());
    if tags.count() > 0 && caller.may(Right::Read, name.key.as_str()) {
        headers.insert("x-amz-tagging-count", tags.count().into());
        if request.get("x-amz-tagging-directive").is_some_and(|directive| directive == "ACCESS") {
            headers.insert(TAGGING_HEADER, header_value(tags.to_header())?);
        }
    }
    Ok(headers)
}

/// Returns the id and the lock of a version. The lock is never public.
fn version_headers(caller: &Caller, name: &ObjectName, version: Option<ObjectVersion>) -> S3Result<HeaderMap> {
    let lock = version.and_then(|version| version.lock).filter(|_| caller.may(Right::Read, name.key.as_str()));
    let mut headers = lock::to_headers(lock.unwrap_or_default())?;
    add_id(&mut headers, read_id(version));
    Ok(headers)
}

pub(super) async fn find(
    store: &Store,
    caller: &Caller,
    name: &ObjectName,
) -> S3Result<Versioned<(StampedEntry, UserAttributes)>> {
    caller.require(Right::Read, name.key.as_str())?;
    let find = async {
        require_found(store.client.version_attributes(&name.key, name.version).await.map_err(to_s3)?, name.version)
    };
    store.find_in_bucket(&name.marker, find).await
}

/// The bytes that a request asks for.
#[derive(Debug, Clone, Copy)]
enum Selection {
    All,
    Range(dto::Range),
    Part(u16),
}

impl Selection {
    fn new(range: Option<dto::Range>, part: Option<i32>) -> S3Result<Self> {
        match (range, part) {
            (None, None) => Ok(Self::All),
            (Some(range), None) => Ok(Self::Range(range)),
            (None, Some(number)) => Ok(Self::Part(part_number(number)?)),
            (Some(_), Some(_)) => {
                Err(s3_error!(InvalidRequest, "a request cannot have both a range and a part number"))
            }
        }
    }
}

/// Evaluates a request for a file. Returns the headers of the response and the bytes of its body.
fn describe<T>(
    request: &S3Request<T>,
    selection: Selection,
    file: &StampedEntry,
    version: Option<ObjectVersion>,
    attributes: &UserAttributes,
) -> S3Result<(HeaderMap, Range<u64>)> {
    let (mut properties, size) = (properties_of(file, attributes), file.entry.size_bytes);
    let (etag, modified) = (etag_of(file), modified(file, version));
    let mut headers = std::mem::take(&mut properties.headers).into_headers();
    headers.insert(LAST_MODIFIED, date_header(&modified, TimestampFormat::HttpDate)?);
    headers.insert(ETAG, header_value(format!("\"{etag}\""))?);
    match check_read(&request.headers, "", etag, &modified) {
        Verdict::Proceed => {}
        Verdict::Failed => return Err(precondition_failed()),
        Verdict::NotModified => return Err(not_modified(&headers)),
    }
    let range = match selection {
        Selection::Range(range) if allows_range(&request.headers, etag, &modified) => {
            let range = range.check(size).ok().filter(|range| !range.is_empty());
            Some(range.ok_or_else(|| s3_error!(InvalidRange, "the range is outside the object's {size} bytes"))?)
        }
        Selection::All | Selection::Range(_) => None,
        Selection::Part(number) => {
            if etag.parts > 0 {
                headers.insert("x-amz-mp-parts-count", etag.parts.into());
            }
            Some(range_of_part(number, etag.parts, &properties.part_sizes, size)?)
        }
    };
    if let Some(Range { start, end }) = range.as_ref().filter(|range| !range.is_empty()) {
        headers.insert(CONTENT_RANGE, header_value(format!("bytes {start}-{}/{size}", end - 1))?);
    }
    if let Some(whole) = properties.checksum.as_ref().filter(|_| request.headers.contains_key("x-amz-checksum-mode")) {
        match selection {
            Selection::Part(number) if etag.parts > 0 => {
                if let Some(part) = properties.checksums_of_parts().get(usize::from(number) - 1) {
                    whole.add_part_to(part, &mut headers);
                }
            }
            Selection::Range(_) if range.is_some() => {}
            _ => whole.add_to(&mut headers),
        }
    }
    let range = range.unwrap_or(0..size);
    headers.insert(CONTENT_LENGTH, (range.end - range.start).into());
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("binary/octet-stream"));
    for (name, value) in Parameters::of(&request.uri).iter() {
        if let Some(header) = CONTENT_HEADERS.into_iter().find(|header| name.strip_prefix("response-") == Some(header))
        {
            headers.insert(header, header_value(value)?);
        }
    }
    Ok((headers, range))
}

/// Returns the bytes of part `number` of an object with `count` parts. Any other object is one part.
fn range_of_part(number: u16, count: u16, sizes: &PartSizes, size: u64) -> S3Result<Range<u64>> {
    if number > count.max(1) {
        return Err(s3_error!(InvalidPart, "the object has no part {number}"));
    }
    let range = if count <= 1 { Some(0..size) } else { sizes.range_of(number).filter(|range| range.end <= size) };
    range.ok_or_else(|| s3_error!(NotImplemented, "the sizes of this object's parts are not stored; request a range"))
}

fn not_modified(headers: &HeaderMap) -> S3Error {
    let kept = [CACHE_CONTROL, ETAG, EXPIRES, LAST_MODIFIED].into_iter();
    let mut error = s3_error!(NotModified);
    error.set_headers(kept.filter_map(|name| headers.get(&name).cloned().map(|value| (name, value))).collect());
    error
}

fn header_value(text: impl AsRef<[u8]>) -> S3Result<HeaderValue> {
    HeaderValue::from_bytes(text.as_ref()).map_err(|_| s3_error!(InvalidArgument, "a header value is not valid"))
}
