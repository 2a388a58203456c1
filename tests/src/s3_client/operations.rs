//! The S3 operations that the tests and the benchmark use.

use std::fmt::Write;
use std::ops::Range;

use super::request::{Request, encode_path};
use super::response::{element, elements};
use super::{S3Client, S3Error};

/// Maximum number of pages of a listing, so that tokens that do not advance cause an error.
pub(super) const MAX_PAGES: usize = 10_000;

/// The condition under which a write takes effect. Otherwise it fails with status 412.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition<'a> {
    /// No condition.
    Always,
    /// `If-None-Match: *`.
    Absent,
    /// `If-Match` with this `ETag`.
    Matches(&'a str),
}

impl<'a> Condition<'a> {
    fn add_to(self, request: Request<'a>) -> Request<'a> {
        match self {
            Self::Always => request,
            Self::Absent => request.header("if-none-match", "*"),
            Self::Matches(etag) => request.header("if-match", etag),
        }
    }
}

/// The response to a ranged read.
#[derive(Debug)]
pub struct ObjectPart {
    /// The length of the whole object.
    pub object_length: usize,
    /// The bytes of the range that lie within the object.
    pub bytes: Vec<u8>,
}

/// An open multipart upload.
#[derive(Debug, PartialEq, Eq)]
pub struct Upload {
    path: String,
    id: String,
}

impl Upload {
    fn request(&self, method: &'static str) -> Request<'_> {
        Request::new(method, &self.path).query("uploadId", &self.id)
    }
}

impl S3Client {
    /// Sends a request for the subresource `name` of a bucket or object, and returns the body of the response.
    pub fn subresource(
        &mut self,
        method: &'static str,
        path: &str,
        name: &'static str,
        headers: &[(&'static str, &str)],
        body: &str,
    ) -> Result<String, S3Error> {
        let mut request = Request::new(method, path).query(name, "").body(body.as_bytes());
        request.headers.extend_from_slice(headers);
        Ok(self.send(&request)?.1)
    }

    /// Creates a bucket.
    pub fn create_bucket(&mut self, bucket: &str) -> Result<(), S3Error> {
        self.send(&Request::new("PUT", bucket)).map(drop)
    }

    /// Deletes an empty bucket.
    pub fn delete_bucket(&mut self, bucket: &str) -> Result<(), S3Error> {
        self.send(&Request::new("DELETE", bucket)).map(drop)
    }

    /// Writes an object, and returns its `ETag`.
    pub fn put(&mut self, path: &str, bytes: &[u8], condition: Condition) -> Result<String, S3Error> {
        self.send_for_etag(&condition.add_to(Request::new("PUT", path).body(bytes)))
    }

    /// Writes an object with the header `name`, which is in lower case, and returns its `ETag`.
    pub fn put_with_header(
        &mut self,
        path: &str,
        bytes: &[u8],
        name: &'static str,
        value: &str,
    ) -> Result<String, S3Error> {
        self.send_for_etag(&Request::new("PUT", path).header(name, value).body(bytes))
    }

    /// Uploads an object by a signed form with further `fields`, and returns its `ETag`.
    pub fn post_form(&mut self, path: &str, fields: &[(&str, &str)], bytes: &[u8]) -> Result<String, S3Error> {
        let (bucket, key) = path.split_once('/').unwrap_or_default();
        let part = |name: &str, value: &[u8]| {
            let head = format!("--form-boundary\r\nContent-Disposition: form-data; name={name}\r\n\r\n");
            [head.as_bytes(), value, b"\r\n"].concat()
        };
        let fields = self.signer.form(&[fields, &[("bucket", bucket), ("key", key)]].concat());
        let fields = fields.iter().flat_map(|(name, value)| part(name, value.as_bytes())).collect();
        let body = [fields, part("file", bytes), b"--form-boundary--".to_vec()].concat();
        let request =
            Request::new("POST", bucket).header("content-type", "multipart/form-data; boundary=form-boundary");
        self.send_for_etag(&request.body(&body))
    }

    /// Replaces the tags of an object with those in an XML document, or deletes them.
    pub fn set_tagging(&mut self, path: &str, document: Option<&str>) -> Result<(), S3Error> {
        let request = Request::new(if document.is_some() { "PUT" } else { "DELETE" }, path).query("tagging", "");
        self.send(&request.body(document.unwrap_or_default().as_bytes())).map(drop)
    }

    /// Returns the values of an object's tags.
    pub fn tag_values(&mut self, path: &str) -> Result<Vec<String>, S3Error> {
        Ok(elements(&self.send(&Request::new("GET", path).query("tagging", ""))?.1, "Value"))
    }

    /// Reads an object, and passes it to `receive` piece by piece.
    pub fn get(&mut self, path: &str, receive: &mut dyn FnMut(&[u8])) -> Result<(), S3Error> {
        match self.send_streaming(&Request::new("GET", path), receive)?.status {
            200 => Ok(()),
            status => Err(S3Error::InvalidResponse(format!("status {status} for a whole object"))),
        }
    }

    /// Reads a range that is not empty. Fails with status 416 if the object ends before the range begins.
    pub fn get_range(&mut self, path: &str, range: &Range<usize>) -> Result<ObjectPart, S3Error> {
        let (requested, mut bytes) = (format!("bytes={}-{}", range.start, range.end - 1), Vec::new());
        let request = Request::new("GET", path).header("range", &requested);
        let response = self.send_streaming(&request, &mut |piece| bytes.extend_from_slice(piece))?;
        let (status, returned) = (response.status, response.required_header("content-range")?);
        let expected = format!("bytes {}-{}/", range.start, (range.start + bytes.len()).saturating_sub(1));
        match returned.strip_prefix(&expected).and_then(|length| length.parse().ok()) {
            Some(object_length) if status == 206 => Ok(ObjectPart { object_length, bytes }),
            _ => Err(S3Error::InvalidResponse(format!("status {status} and the range {returned} for {requested}"))),
        }
    }

    /// Returns the length of an object.
    pub fn head(&mut self, path: &str) -> Result<usize, S3Error> {
        self.send(&Request::new("HEAD", path))?.0.content_length()
    }

    /// Returns a response header of an object, which may be one of its checksums.
    pub fn header(&mut self, path: &str, name: &str) -> Result<String, S3Error> {
        let request = Request::new("HEAD", path).header("x-amz-checksum-mode", "ENABLED");
        Ok(self.send(&request)?.0.required_header(name)?.to_owned())
    }

    /// Copies an object on the server.
    pub fn copy(&mut self, from: &str, to: &str) -> Result<(), S3Error> {
        let (_, document) = self.send(&Request::new("PUT", to).header("x-amz-copy-source", &encode_path(from)))?;
        element(&document, "ETag").map(drop)
    }

    /// Deletes an object, which need not exist.
    pub fn delete(&mut self, path: &str) -> Result<(), S3Error> {
        self.send(&Request::new("DELETE", path)).map(drop)
    }

    /// Deletes at least one object in one request. The `names` must need no escaping in XML.
    pub fn delete_many(&mut self, bucket: &str, names: &[&str]) -> Result<(), S3Error> {
        let body =
            format!("<Delete><Object><Key>{}</Key></Object></Delete>", names.join("</Key></Object><Object><Key>"));
        self.send(&Request::new("POST", bucket).query("delete", "").body(body.as_bytes())).map(drop)
    }

    /// Returns the paths of all objects in a bucket, requesting `page_keys` at a time.
    pub fn list(&mut self, bucket: &str, page_keys: usize) -> Result<Vec<String>, S3Error> {
        let (page_keys, mut paths, mut token) = (page_keys.to_string(), Vec::new(), None::<String>);
        for _ in 0..MAX_PAGES {
            let mut request = Request::new("GET", bucket).query("list-type", "2").query("max-keys", &page_keys);
            if let Some(token) = &token {
                request = request.query("continuation-token", token);
            }
            let (_, document) = self.send(&request)?;
            paths.extend(elements(&document, "Key").iter().map(|key| format!("{bucket}/{key}")));
            if element(&document, "IsTruncated")? == "false" {
                return Ok(paths);
            }
            token = Some(element(&document, "NextContinuationToken")?);
        }
        Err(S3Error::InvalidResponse(format!("the listing has more than {MAX_PAGES} pages")))
    }

    /// Starts a multipart upload.
    pub fn create_upload(&mut self, path: &str) -> Result<Upload, S3Error> {
        let (_, document) = self.send(&Request::new("POST", path).query("uploads", ""))?;
        Ok(Upload { path: path.to_owned(), id: element(&document, "UploadId")? })
    }

    /// Starts a multipart upload with the header `name`, which is in lower case.
    pub fn create_upload_with_header(
        &mut self,
        path: &str,
        name: &'static str,
        value: &str,
    ) -> Result<Upload, S3Error> {
        let (_, document) = self.send(&Request::new("POST", path).query("uploads", "").header(name, value))?;
        Ok(Upload { path: path.to_owned(), id: element(&document, "UploadId")? })
    }

    /// Copies the object `from` into a part, and returns the part's `ETag`.
    pub fn copy_part(&mut self, upload: &Upload, number: usize, from: &str) -> Result<String, S3Error> {
        let (number, source) = (number.to_string(), encode_path(from));
        let request = upload.request("PUT").query("partNumber", &number).header("x-amz-copy-source", &source);
        element(&self.send(&request)?.1, "ETag")
    }

    /// Writes or replaces a part, and returns its `ETag`.
    pub fn upload_part(&mut self, upload: &Upload, number: usize, bytes: &[u8]) -> Result<String, S3Error> {
        self.send_for_etag(&upload.request("PUT").query("partNumber", &number.to_string()).body(bytes))
    }

    /// Joins the parts 1, 2 and so on, which have the given `etags`, and returns the object's `ETag`.
    pub fn complete_upload(
        &mut self,
        upload: &Upload,
        etags: &[String],
        condition: Condition,
    ) -> Result<String, S3Error> {
        let mut parts = String::new();
        for (number, etag) in (1..).zip(etags) {
            write!(parts, "<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
                .expect("writing to a String cannot fail");
        }
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let (_, document) = self.send(&condition.add_to(upload.request("POST").body(body.as_bytes())))?;
        element(&document, "ETag")
    }

    /// Discards an upload and its parts.
    pub fn abort_upload(&mut self, upload: &Upload) -> Result<(), S3Error> {
        self.send(&upload.request("DELETE")).map(drop)
    }

    /// Returns the first page of a bucket's open uploads.
    pub fn list_uploads(&mut self, bucket: &str) -> Result<Vec<Upload>, S3Error> {
        let (_, document) = self.send(&Request::new("GET", bucket).query("uploads", ""))?;
        let uploads = elements(&document, "Key").into_iter().zip(elements(&document, "UploadId"));
        Ok(uploads.map(|(key, id)| Upload { path: format!("{bucket}/{key}"), id }).collect())
    }

    fn send_for_etag(&mut self, request: &Request) -> Result<String, S3Error> {
        Ok(self.send(request)?.0.required_header("etag")?.to_owned())
    }
}
