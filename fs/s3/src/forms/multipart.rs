//! Reads a `multipart/form-data` body: first its fields, and then its file as a stream.

use std::collections::BTreeMap;

use bytes::{Buf, BytesMut};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body::Frame;
use memchr::memmem;
use s3s::{S3Error, S3Result, s3_error};

use crate::store::Frames;

/// Maximum length of a form before its file, as in S3, and also after it.
const FIELDS_LIMIT_BYTES: usize = 20 << 10;
const FILE_NAME_LIMIT_BYTES: usize = 1024;
const FILE_FIELD: &str = "file";

/// The fields of a form, with their names in lower case.
pub(crate) type Fields = BTreeMap<String, String>;

/// A form that has been read up to its file.
pub(crate) struct Form {
    pub fields: Fields,
    /// The name of the file without its directory.
    pub file_name: String,
    /// It fails at its end unless the rest of the form is complete.
    pub file: Frames,
}

impl Form {
    pub(crate) async fn read(content_type: &str, frames: Frames) -> S3Result<Self> {
        let boundary = parameter(content_type, "boundary").filter(|boundary| !boundary.is_empty());
        let delimiter = format!("\r\n--{}", boundary.ok_or_else(|| malformed("Content-Type has no boundary"))?);
        let mut reader = Reader { frames, buffer: "\r\n".into(), allowance_bytes: FIELDS_LIMIT_BYTES };
        let mut fields = Fields::new();
        reader.until(&delimiter).await?;
        loop {
            let (name, path) = reader.next_part().await?.ok_or_else(not_one_file)?;
            if name == FILE_FIELD {
                let file_name = path.rsplit(['/', '\\']).next().filter(|name| name.len() <= FILE_NAME_LIMIT_BYTES);
                let file_name = file_name.ok_or_else(|| malformed("the file name is too long"))?.to_owned();
                return Ok(Self { fields, file_name, file: reader.into_file(delimiter) });
            }
            let value = text(&reader.until(&delimiter).await?)?.to_owned();
            // S3 joins the values of a repeated field with commas, but a repeated key is always a mistake.
            match fields.get_mut(&name) {
                Some(_) if name == "key" => return Err(malformed("it has two keys")),
                Some(earlier) => earlier.extend([",", &value]),
                None => drop(fields.insert(name, value)),
            }
        }
    }
}

/// Replaces `${filename}` in all fields. Fails if they then exceed their limit.
pub(super) fn insert_file_name(fields: &mut Fields, file_name: &str) -> S3Result {
    for value in fields.values_mut() {
        *value = value.replace("${filename}", file_name);
    }
    if fields.values().map(String::len).sum::<usize>() > FIELDS_LIMIT_BYTES { Err(too_long()) } else { Ok(()) }
}

struct Reader {
    frames: Frames,
    buffer: BytesMut,
    /// The length that fields may still have.
    allowance_bytes: usize,
}

impl Reader {
    async fn fill(&mut self) -> S3Result {
        let frame = self.frames.try_next().await?.ok_or_else(|| malformed("it ends before its last boundary"))?;
        self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        Ok(())
    }

    /// Returns the bytes before `end`, and skips `end`.
    async fn until(&mut self, end: &str) -> S3Result<BytesMut> {
        loop {
            let allowed = &self.buffer[..self.buffer.len().min(self.allowance_bytes)];
            if let Some(length) = memmem::find(allowed, end.as_bytes()) {
                let bytes = self.buffer.split_to(length);
                self.buffer.advance(end.len());
                self.allowance_bytes -= length + end.len();
                return Ok(bytes);
            }
            if allowed.len() == self.allowance_bytes {
                return Err(too_long());
            }
            self.fill().await?;
        }
    }

    /// Reads the headers after a delimiter. Returns the part's name and file name, or `None` at the end of the form.
    async fn next_part(&mut self) -> S3Result<Option<(String, String)>> {
        while self.buffer.len() < 2 {
            self.fill().await?;
        }
        if self.buffer.starts_with(b"--") {
            return Ok(None);
        }
        let headers = self.until("\r\n\r\n").await?;
        let headers = text(&headers)?.trim_start_matches([' ', '\t']).strip_prefix("\r\n");
        let lines = headers.ok_or_else(|| malformed("a part contains the boundary"))?.lines();
        let mut headers = lines.filter_map(|line| line.split_once(':'));
        let (_, value) = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition")).unwrap_or_default();
        let name = parameter(value, "name").ok_or_else(|| malformed("a part has no name"))?;
        Ok(Some((name.to_ascii_lowercase(), parameter(value, "filename").unwrap_or_default())))
    }

    fn into_file(self, delimiter: String) -> Frames {
        let pieces = stream::try_unfold((self, delimiter), |(mut reader, delimiter)| async move {
            loop {
                let end = memmem::find(&reader.buffer, delimiter.as_bytes());
                // The last bytes may be the start of the delimiter.
                match end.unwrap_or(reader.buffer.len().saturating_sub(delimiter.len())) {
                    0 if end.is_some() => return reader.skip_rest(&delimiter).await.map(|()| None),
                    0 => reader.fill().await?,
                    length => {
                        return Ok(Some((Frame::data(reader.buffer.split_to(length).freeze()), (reader, delimiter))));
                    }
                }
            }
        });
        pieces.boxed()
    }

    /// Skips the fields after the file, as S3 does.
    async fn skip_rest(mut self, delimiter: &str) -> S3Result {
        self.allowance_bytes = FIELDS_LIMIT_BYTES;
        loop {
            self.until(delimiter).await?;
            match self.next_part().await? {
                Some((name, _)) if name == FILE_FIELD => return Err(not_one_file()),
                Some(_) => {}
                None => break,
            }
        }
        // Further data would mean that the file contains the boundary, and was cut there.
        while self.buffer.trim_ascii_end() == b"--" && self.buffer.len() <= self.allowance_bytes {
            let Some(frame) = self.frames.try_next().await? else { return Ok(()) };
            self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        Err(malformed("it continues after its last boundary"))
    }
}

/// Returns a parameter of a header value such as `form-data; name="a"`.
fn parameter(header: &str, wanted: &str) -> Option<String> {
    let (mut is_quoted, mut previous) = (false, ' ');
    let items = header.split(|character| {
        is_quoted ^= character == '"' && previous != '\\';
        previous = character;
        character == ';' && !is_quoted
    });
    let (_, value) =
        items.filter_map(|item| item.trim().split_once('=')).find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
    Some(value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value).replace("\\\"", "\""))
}

fn text(bytes: &[u8]) -> S3Result<&str> {
    std::str::from_utf8(bytes).map_err(|_| malformed("a field is not UTF-8"))
}

fn malformed(why: &str) -> S3Error {
    s3_error!(MalformedPOSTRequest, "the form is not valid: {why}")
}

fn too_long() -> S3Error {
    s3_error!(MaxPostPreDataLengthExceededError, "the fields of a form may have at most 20 KiB")
}

fn not_one_file() -> S3Error {
    s3_error!(IncorrectNumberOfFilesInPostRequest, "a form needs exactly one field named file")
}
