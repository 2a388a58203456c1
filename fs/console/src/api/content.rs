//! Previews and downloads. Stored contents reach the browser only as JSON text, or as an attachment.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::{BlobReader, FoundBlob};
use cairn_proto::records::{DELIMITER, Key};
use cairn_s3::for_console::Body;
use futures_util::{StreamExt, TryStreamExt, stream};
use hex_simd::AsciiCase;
use http::header::{
    ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_SECURITY_POLICY, ETAG, IF_MATCH,
    IF_RANGE, RANGE,
};
use http::{HeaderValue, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::accounts::Account;
use crate::call::{Call, Shared, User, Visit};
use crate::clock::{now_ms, whole_ms};
use crate::error::{Code, Error, Result, changed, link_expired};
use crate::input::{self, required};
use crate::points::At;
use crate::reply::{self, Reply};
use crate::token::{Purpose, hmac_key, is_same_secret};

/// The time in which a download must start. A ticket is in a URL, which proxies log.
pub(super) const TICKET_LIFETIME: Duration = Duration::from_mins(1);
/// The time after that in which the browser that has started a download can resume it.
const RESUMPTION_PERIOD: Duration = Duration::from_hours(24);
const TEXT_LIMIT_BYTES: usize = 256 << 10;
/// A larger image has no preview, because the browser would hold it in memory.
const IMAGE_LIMIT_BYTES: u64 = 64 << 20;
/// The size of one read. A download holds one at a time, besides the client's shared read-ahead.
pub(super) const READ_BYTES: usize = 256 << 10;
/// Interval at which a download checks that its access key is still valid.
pub(super) const REVALIDATION_INTERVAL: Duration = Duration::from_secs(1);

/// The contents that a ticket is for.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    key: String,
    blob: Option<String>,
    at: Option<String>,
}

impl Wanted {
    async fn open(&self, user: &User) -> Result<(Key, Arc<FoundBlob>)> {
        let (key, shown) = (input::file_key(&self.key)?, input::blob(self.blob.as_deref())?);
        let found = user.open(&key, &At::parse(self.at.as_deref())?).await?;
        if shown.is_some_and(|shown| shown != found.entry().blob) { Err(changed()) } else { Ok((key, found)) }
    }

    /// Returns the relative URL of exactly the contents `found`.
    fn url(self, user: &User, found: &FoundBlob) -> String {
        let expires_at_ms = user.expires_at_ms.min(now_ms() + whole_ms(TICKET_LIFETIME));
        let exact = Self { blob: Some(found.entry().blob.to_string()), ..self };
        format!("api/content?ticket={}", user.account.sign(Purpose::Download, expires_at_ms, exact))
    }
}

pub(crate) async fn preview(Call { user, input, .. }: Call) -> Reply {
    let [key, at] = input.parameters(["key", "at"])?;
    let wanted = Wanted { key: required("key", key)?, blob: None, at };
    let (_, found) = wanted.open(&user).await?;
    let size_bytes = found.entry().size_bytes;
    let end = size_bytes.min(TEXT_LIMIT_BYTES as u64);
    let start = user.client.reader_until(Arc::clone(&found), end).read(0, TEXT_LIMIT_BYTES).await?;
    Ok(reply::json(&if image_type(&start).is_some() && size_bytes <= IMAGE_LIMIT_BYTES {
        json!({"kind": "image", "url": wanted.url(&user, &found)})
    } else if let Some(text) = as_text(&start, end < size_bytes) {
        json!({"kind": "text", "text": text, "truncated": end < size_bytes})
    } else {
        json!({"kind": "none"})
    }))
}

/// Returns the type of a raster image that begins with `start`. None of these formats can run code.
fn image_type(start: &[u8]) -> Option<&'static str> {
    match start {
        [0x89, b'P', b'N', b'G', b'\r', b'\n', 0x1a, b'\n', ..] => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        [b'G', b'I', b'F', b'8', b'7' | b'9', b'a', ..] => Some("image/gif"),
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => Some("image/webp"),
        _ => None,
    }
}

/// Returns `start` if it is UTF-8 without NUL. If it `is_cut`, it may end within a character.
fn as_text(start: &[u8], is_cut: bool) -> Option<&str> {
    let end = match str::from_utf8(start) {
        Err(error) if is_cut && error.error_len().is_none() => error.valid_up_to(),
        _ => start.len(),
    };
    str::from_utf8(&start[..end]).ok().filter(|text| !text.contains('\0'))
}

pub(crate) async fn issue_ticket(Call { user, mut input, .. }: Call) -> Reply {
    let wanted: Wanted = input.document().await?;
    let (_, found) = wanted.open(&user).await?;
    Ok(reply::json(&json!({"url": wanted.url(&user, &found)})))
}

/// Sends the contents of a ticket. The masters check the right to read them again.
pub(crate) async fn send(visit: Visit) -> Reply {
    let [ticket] = visit.input.parameters(["ticket"])?;
    let ticket = ticket.unwrap_or_default();
    let accounts = &visit.shared.accounts;
    let (account, claims) =
        accounts.check_token_within::<Wanted>(&visit.visitor, Purpose::Download, &ticket, RESUMPTION_PERIOD).await?;
    let tag = resumption_tag(&account, &ticket);
    let mut validators = [IF_RANGE, IF_MATCH].into_iter().filter_map(|name| visit.headers.get(name)?.to_str().ok());
    if now_ms() >= claims.expires_at_ms && !validators.any(|sent| is_same_secret(sent, &tag)) {
        return Err(link_expired());
    }
    let Call { shared, visitor, headers, user, .. } = visit.signed_in(account, claims.expires_at_ms);
    let (key, found) = visitor.requester(Some(user.account.id)).attribute(claims.subject.open(&user)).await?;
    let size_bytes = found.entry().size_bytes;
    let part = headers.get(RANGE).and_then(|range| parse_range(range.to_str().ok()?, size_bytes));
    let range = part.clone().unwrap_or(0..size_bytes);
    let reader = user.client.reader_until(found, range.end);
    if range.end - range.start > READ_BYTES as u64 {
        reader.stream_from(range.start);
    }
    let mut download = Download { reader, rest: range.clone(), validated_at: Instant::now(), shared, user };
    // An error of the first read can still become the status.
    let first = download.read().await?;
    let content_type = image_type(&first).filter(|_| range.start == 0).unwrap_or("application/octet-stream");
    let mut response = reply::typed(content_type, download.into_body(first));
    let name = key.as_str().rsplit(DELIMITER).next().unwrap_or_default();
    let mut fields = vec![
        (CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{}", utf8_percent_encode(name, NON_ALPHANUMERIC))),
        (CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'; frame-ancestors 'none'".to_owned()),
        (CONTENT_LENGTH, (range.end - range.start).to_string()),
        (ACCEPT_RANGES, "bytes".to_owned()),
        (ETAG, tag),
    ];
    if part.is_some() {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        fields.push((CONTENT_RANGE, format!("bytes {}-{}/{size_bytes}", range.start, range.end - 1)));
    }
    let ascii = |text| HeaderValue::try_from(text).expect("the text is printable ASCII");
    response.headers_mut().extend(fields.into_iter().map(|(name, text)| (name, ascii(text))));
    Ok(response)
}

/// Returns the ETag of a download, which a browser sends back when it resumes. The URL does not reveal it, so it shows
/// that the sender has started the download in time.
fn resumption_tag(account: &Account, ticket: &str) -> String {
    let tag =
        hmac::sign(&hmac_key(account.secret.as_bytes()), format!("cairn console resumption\n{ticket}").as_bytes());
    format!("\"{}\"", hex_simd::encode_to_string(tag, AsciiCase::Lower))
}

/// Parses `bytes=FIRST-` and `bytes=FIRST-LAST`. HTTP allows answering any other range with the whole file.
fn parse_range(header: &str, size_bytes: u64) -> Option<Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    let end = if last.is_empty() { size_bytes } else { last.parse::<u64>().ok()?.saturating_add(1).min(size_bytes) };
    Some(first.parse().ok()?..end).filter(|range| !range.is_empty())
}

struct Download {
    reader: BlobReader,
    rest: Range<u64>,
    validated_at: Instant,
    shared: Arc<Shared>,
    /// Its session keeps the contents from being collected.
    user: User,
}

impl Download {
    async fn read(&mut self) -> Result<Bytes> {
        if self.validated_at.elapsed() >= REVALIDATION_INTERVAL {
            // An election must not stall the download.
            if timeout(REVALIDATION_INTERVAL / 4, self.shared.accounts.has_ended(&self.user.account)).await == Ok(true)
            {
                return Err(Code::SignedOut.because("the access key was disabled, or its secret was replaced"));
            }
            self.validated_at = Instant::now();
        }
        let length = usize::try_from(self.rest.end - self.rest.start).unwrap_or(usize::MAX).min(READ_BYTES);
        let bytes = self.reader.read(self.rest.start, length).await?;
        self.rest.start += length as u64;
        Ok(bytes)
    }

    fn into_body(self, first: Bytes) -> Body {
        if self.rest.is_empty() {
            return first.into();
        }
        let others = stream::try_unfold(self, |mut download| async move {
            if download.rest.is_empty() { Ok(None) } else { Ok(Some((download.read().await?, download))) }
        });
        // The error closes the connection, so the browser sees that the body is shorter than announced.
        let others = others.map_err(|error: Error| {
            tracing::warn!(why = error.message, "a download from the console was interrupted");
            std::io::Error::other(error.message)
        });
        // The empty piece makes the connection send one read before it starts the next.
        let frames = |read| stream::iter([read, Bytes::new()].map(|piece| Ok::<_, std::io::Error>(Frame::data(piece))));
        Body::http_body_unsync(StreamBody::new(stream::iter([Ok(first)]).chain(others).map_ok(frames).try_flatten()))
    }
}

#[cfg(test)]
mod tests {
    use super::{as_text, image_type, parse_range};

    #[test]
    fn only_raster_images_and_text_have_a_preview() {
        assert_eq!(
            [b"GIF89a..".as_slice(), b"<svg/>", b"%PDF-", b""].map(image_type),
            [Some("image/gif"), None, None, None]
        );
        let cut = &"aж".as_bytes()[..2];
        assert_eq!([as_text(cut, true), as_text(cut, false), as_text(b"a\0", false)], [Some("a"), None, None]);
    }

    #[test]
    fn range_stays_within_the_file() {
        let ranges = ["bytes=2-", "bytes=2-3", "bytes=0-18446744073709551615"].map(|header| parse_range(header, 10));
        assert_eq!(ranges, [Some(2..10), Some(2..4), Some(0..10)]);
        for header in ["bytes=10-", "bytes=3-2", "bytes=-2", "bytes=0-1,4-5", "lines=0-1"] {
            assert_eq!(parse_range(header, 10), None, "{header}");
        }
    }
}
