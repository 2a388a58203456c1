//! Requests for versioning and object lock.

use std::time::SystemTime;

use super::operations::MAX_PAGES;
use super::request::Request;
use super::response::{Response, element, elements, late_error};
use super::{S3Client, S3Error};

/// The names and values of query parameters, or of headers in lower case.
type Pairs<'a> = &'a [(&'static str, &'a str)];

/// A successful response.
#[derive(Debug)]
pub struct Reply {
    response: Response,
    /// The contents of an object, or an XML document.
    pub body: Vec<u8>,
}

impl Reply {
    /// Returns the value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.response.header(name)
    }

    /// Returns the text of every XML element called `name`.
    pub fn elements(&self, name: &str) -> Vec<String> {
        elements(&String::from_utf8_lossy(&self.body), name)
    }
}

/// A version or a delete marker in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedVersion {
    /// The object's path, `bucket/key`.
    pub path: String,
    /// The version id, which may be `null`.
    pub id: String,
    /// Whether this is the newest entry of its key.
    pub is_latest: bool,
    /// The length in bytes, or `None` for a delete marker.
    pub size: Option<usize>,
}

impl ListedVersion {
    fn parse(bucket: &str, entry: &str) -> Result<Self, S3Error> {
        Ok(Self {
            path: format!("{bucket}/{}", element(entry, "Key")?),
            id: element(entry, "VersionId")?,
            is_latest: element(entry, "IsLatest")? == "true",
            size: elements(entry, "Size").first().and_then(|size| size.parse().ok()),
        })
    }
}

impl S3Client {
    /// Sends any request. Also fails if a response with status 200 reports an error, even for one of several objects.
    pub fn request(
        &mut self,
        method: &'static str,
        path: &str,
        query: Pairs,
        headers: Pairs,
        body: &[u8],
    ) -> Result<Reply, S3Error> {
        let mut request = Request::new(method, path).body(body);
        for (name, value) in query {
            request = request.query(name, value);
        }
        request.headers.extend_from_slice(headers);
        let mut body = Vec::new();
        let response = self.send_streaming(&request, &mut |piece| body.extend_from_slice(piece))?;
        if method != "GET" && String::from_utf8_lossy(&body).contains("<Error>") {
            return Err(late_error(&String::from_utf8_lossy(&body)));
        }
        Ok(Reply { response, body })
    }

    /// Enables or suspends the versioning of a bucket.
    pub fn set_versioning(&mut self, bucket: &str, is_enabled: bool) -> Result<(), S3Error> {
        let status = if is_enabled { "Enabled" } else { "Suspended" };
        let body = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.subresource("PUT", bucket, "versioning", &[], &body).map(drop)
    }

    /// Enables object lock, with a default retention of one day in the mode `GOVERNANCE` or `COMPLIANCE`, or none.
    pub fn set_object_lock(&mut self, bucket: &str, default_mode: Option<&str>) -> Result<(), S3Error> {
        let rule = default_mode
            .map(|mode| format!("<Rule><DefaultRetention><Mode>{mode}</Mode><Days>1</Days></DefaultRetention></Rule>"));
        let body = format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{}</ObjectLockConfiguration>",
            rule.unwrap_or_default()
        );
        self.subresource("PUT", bucket, "object-lock", &[], &body).map(drop)
    }

    /// Writes an object in a versioned bucket, and returns its version id.
    pub fn put_version(&mut self, path: &str, bytes: &[u8]) -> Result<String, S3Error> {
        Ok(self.request("PUT", path, &[], &[], bytes)?.response.required_header("x-amz-version-id")?.to_owned())
    }

    /// Reads a version.
    pub fn get_version(&mut self, path: &str, id: &str) -> Result<Reply, S3Error> {
        self.request("GET", path, &[("versionId", id)], &[], &[])
    }

    /// Permanently deletes a version or a delete marker.
    pub fn delete_version(&mut self, path: &str, id: &str, bypasses_governance: bool) -> Result<(), S3Error> {
        self.request("DELETE", path, &[("versionId", id)], bypass(bypasses_governance), &[]).map(drop)
    }

    /// Sets the mode and the end of a version's retention, in whole seconds, or removes the retention.
    pub fn set_retention(
        &mut self,
        path: &str,
        id: &str,
        retention: Option<(&str, SystemTime)>,
        bypasses_governance: bool,
    ) -> Result<(), S3Error> {
        let fields = retention.map(|(mode, end)| {
            format!("<Mode>{mode}</Mode><RetainUntilDate>{}</RetainUntilDate>", humantime::format_rfc3339_seconds(end))
        });
        let body = format!("<Retention>{}</Retention>", fields.unwrap_or_default());
        let query = [("retention", ""), ("versionId", id)];
        self.request("PUT", path, &query, bypass(bypasses_governance), body.as_bytes()).map(drop)
    }

    /// Places or removes the legal hold of a version.
    pub fn set_legal_hold(&mut self, path: &str, id: &str, is_on: bool) -> Result<(), S3Error> {
        let body = format!("<LegalHold><Status>{}</Status></LegalHold>", if is_on { "ON" } else { "OFF" });
        self.request("PUT", path, &[("legal-hold", ""), ("versionId", id)], &[], body.as_bytes()).map(drop)
    }

    /// Returns all versions and delete markers of a bucket, requesting `page_keys` at a time. Within a page, the
    /// versions precede the markers, so only pages of one entry show their common order.
    pub fn list_versions(&mut self, bucket: &str, page_keys: usize) -> Result<Vec<ListedVersion>, S3Error> {
        let (page_keys, mut listed, mut next) = (page_keys.to_string(), Vec::new(), None::<(String, String)>);
        for _ in 0..MAX_PAGES {
            let mut request = Request::new("GET", bucket).query("versions", "").query("max-keys", &page_keys);
            if let Some((key, id)) = &next {
                request = request.query("key-marker", key).query("version-id-marker", id);
            }
            let (_, document) = self.send(&request)?;
            for entry in ["Version", "DeleteMarker"].into_iter().flat_map(|name| elements(&document, name)) {
                listed.push(ListedVersion::parse(bucket, &entry)?);
            }
            if element(&document, "IsTruncated")? == "false" {
                return Ok(listed);
            }
            next = Some((element(&document, "NextKeyMarker")?, element(&document, "NextVersionIdMarker")?));
        }
        Err(S3Error::InvalidResponse(format!("the listing has more than {MAX_PAGES} pages")))
    }
}

fn bypass(bypasses_governance: bool) -> Pairs<'static> {
    if bypasses_governance { &[("x-amz-bypass-governance-retention", "true")] } else { &[] }
}
