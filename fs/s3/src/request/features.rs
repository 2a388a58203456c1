//! Refuses requests that ask for anything that the gateway does not do.
//!
//! `s3s` ignores unknown headers and parameters. It would treat `DELETE /bucket?newFeature` as a deletion of the bucket.

use http::HeaderMap;
use s3s::{S3Result, s3_error};

use super::query::Parameters;
use crate::model::checksum::Algorithm;
use crate::model::stored_headers::METADATA_PREFIX;

/// The supported operations, each with its query parameters. `*` allows any, because browsers add their own.
const OPERATIONS: [(&str, &str); 23] = [
    ("AbortMultipartUpload", "uploadId"),
    ("CompleteMultipartUpload", "uploadId"),
    ("CopyObject", ""),
    ("CreateBucket", ""),
    ("CreateMultipartUpload", "uploads"),
    ("DeleteBucket", ""),
    ("DeleteObject", "versionId"),
    ("DeleteObjects", "delete"),
    ("GetBucketLocation", "location"),
    ("GetBucketVersioning", "versioning"),
    ("GetObject", "*"),
    ("GetObjectTagging", "tagging versionId"),
    ("HeadBucket", ""),
    ("HeadObject", "*"),
    ("ListBuckets", "bucket-region continuation-token max-buckets prefix"),
    ("ListMultipartUploads", "uploads delimiter encoding-type key-marker max-uploads prefix upload-id-marker"),
    ("ListObjectVersions", "versions delimiter encoding-type key-marker max-keys prefix version-id-marker"),
    ("ListObjects", "delimiter encoding-type marker max-keys prefix"),
    ("ListObjectsV2", "list-type continuation-token delimiter encoding-type fetch-owner max-keys prefix start-after"),
    ("ListParts", "uploadId encoding-type max-parts part-number-marker"),
    ("PutObject", ""),
    ("UploadPart", "partNumber uploadId"),
    ("UploadPartCopy", "partNumber uploadId"),
];
/// Parameters of all operations, in lower case: the operation's name, and the parts of presigned URLs.
const COMMON_PARAMETERS: &str = "x-id awsaccesskeyid expires signature content-md5 content-type x-amz-algorithm \
    x-amz-credential x-amz-expires x-amz-signature x-amz-signedheaders";
/// The supported `x-amz-*` headers, without that prefix, each with its supported values. `*` allows any.
const HEADERS: [(&str, &str); 27] = [
    ("acl", "private bucket-owner-read bucket-owner-full-control"),
    ("api-version", "*"),
    ("bucket-object-lock-enabled", "false"),
    // No object has a retention period.
    ("bypass-governance-retention", "*"),
    ("checksum-algorithm", "*"),
    ("checksum-mode", "*"),
    ("checksum-type", "*"),
    ("content-sha256", "*"),
    ("copy-source", "*"),
    ("copy-source-if-match", "*"),
    ("copy-source-if-modified-since", "*"),
    ("copy-source-if-none-match", "*"),
    ("copy-source-if-unmodified-since", "*"),
    ("copy-source-range", "*"),
    ("date", "*"),
    ("decoded-content-length", "*"),
    ("metadata-directive", "*"),
    ("mp-object-size", "*"),
    ("object-ownership", "BucketOwnerEnforced"),
    ("request-payer", "*"),
    ("sdk-checksum-algorithm", "*"),
    ("storage-class", "STANDARD"),
    ("tagging", ""),
    ("tagging-directive", "*"),
    // Offers an optional transfer encoding.
    ("te", "*"),
    ("trailer", "*"),
    ("user-agent", "*"),
];

/// Standard headers that would change the meaning of a write. `curl -C` resumes an upload with the first.
const UNSUPPORTED_ON_WRITES: [&str; 3] = ["content-range", "if-modified-since", "if-unmodified-since"];

/// Returns the name of `operation` if it is supported.
pub(crate) fn known_operation(operation: &str) -> Option<&'static str> {
    OPERATIONS.iter().map(|(name, _)| *name).find(|name| *name == operation)
}

/// Fails with `NotImplemented` unless the gateway supports the operation and all its headers and parameters.
pub(crate) fn check_features(operation: &str, headers: &HeaderMap, parameters: &Parameters) -> S3Result {
    let Some((_, own_parameters)) = OPERATIONS.iter().find(|(name, _)| *name == operation) else {
        return Err(s3_error!(NotImplemented, "the operation {operation} is not supported"));
    };
    let is_write = !["Get", "Head", "List"].iter().any(|verb| operation.starts_with(verb));
    for (name, value) in headers {
        let is_stray = name.as_str().starts_with("x-amz-copy-source") && !operation.contains("Copy")
            || name == "x-amz-copy-source-range" && operation == "CopyObject";
        if is_write && (is_stray || UNSUPPORTED_ON_WRITES.contains(&name.as_str())) {
            return Err(s3_error!(NotImplemented, "{operation} does not support the header {name}"));
        }
        check_header(name.as_str(), &String::from_utf8_lossy(value.as_bytes()))?;
    }
    for (name, value) in parameters.iter() {
        let lower_case = name.to_ascii_lowercase();
        if name == "versionId" && value != "null" {
            return Err(s3_error!(NotImplemented, "objects have no versions other than null"));
        }
        if allows(COMMON_PARAMETERS, &lower_case) {
            continue;
        }
        if lower_case.starts_with("x-amz-") && !lower_case.starts_with("x-amz-copy-source") {
            check_header(&lower_case, value)?;
        } else if !allows(own_parameters, name) {
            return Err(s3_error!(NotImplemented, "{operation} does not support the parameter {name:?}"));
        }
    }
    Ok(())
}

fn check_header(name: &str, value: &str) -> S3Result {
    let Some(suffix) = name.strip_prefix("x-amz-") else { return Ok(()) };
    if name.starts_with(METADATA_PREFIX) || Algorithm::ALL.iter().any(|algorithm| algorithm.header() == name) {
        return Ok(());
    }
    match HEADERS.iter().find(|(known, _)| *known == suffix) {
        Some((_, values))
            if value.is_empty() || values.split(' ').any(|one| one == "*" || one.eq_ignore_ascii_case(value)) =>
        {
            Ok(())
        }
        Some(_) => Err(s3_error!(NotImplemented, "this value of the header {name} is not supported")),
        None => Err(s3_error!(NotImplemented, "the header {name:?} is not supported")),
    }
}

fn allows(list: &str, name: &str) -> bool {
    list == "*" || list.split_ascii_whitespace().any(|one| one == name)
}

#[cfg(test)]
mod tests {
    use super::{Parameters, check_features};

    fn is_supported(operation: &str, uri: &str, headers: &[(&str, &str)]) -> bool {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        check_features(operation, &headers, &Parameters::of(&uri.parse().unwrap())).is_ok()
    }

    #[test]
    fn unknown_features_are_never_ignored() {
        assert!(is_supported("PutObject", "/b/k?x-id=PutObject&X-Amz-Date=1", &[("x-amz-acl", "private")]));
        assert!(is_supported("GetObject", "/b/k?cache=1&versionId=null", &[]));
        for name in ["content-range", "if-unmodified-since", "x-amz-copy-source-range"] {
            assert!(!is_supported("PutObject", "/b/k", &[(name, "1")]), "{name}");
        }
        assert!(!is_supported("PutBucketAcl", "/b?acl", &[]));
        assert!(!is_supported("DeleteBucket", "/b?metadataConfiguration", &[]));
        assert!(!is_supported("DeleteObject", "/b/k?versionId=3", &[]));
        assert!(!is_supported("PutObject", "/b/k?x-amz-copy-source=b/other", &[]));
        for (name, value) in [("x-amz-acl", "public-read"), ("x-amz-tagging", "a=b"), ("x-amz-checksum-sha512", "a")] {
            assert!(!is_supported("PutObject", "/b/k", &[(name, value)]), "{name}");
            assert!(!is_supported("PutObject", &format!("/b/k?{name}={value}"), &[]), "{name}");
        }
    }
}
