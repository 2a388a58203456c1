//! Refuses a request if ignoring a part of it would break something that its sender relies on.

use http::HeaderMap;
use s3s::{S3Result, s3_error};

use super::query::Parameters;
use crate::model::object::OWNER;

/// The supported operations, each with its query parameters. `*` allows any, because browsers add their own.
const OPERATIONS: &[(&str, &str)] = &[
    ("AbortMultipartUpload", "uploadId"),
    ("CompleteMultipartUpload", "uploadId"),
    ("CopyObject", ""),
    ("CreateBucket", ""),
    ("CreateMultipartUpload", "uploads"),
    ("DeleteBucket", ""),
    ("DeleteBucketCors", "cors"),
    ("DeleteBucketEncryption", "encryption"),
    ("DeleteBucketLifecycle", "lifecycle"),
    ("DeleteBucketOwnershipControls", "ownershipControls"),
    ("DeleteBucketPolicy", "policy"),
    ("DeleteBucketTagging", "tagging"),
    ("DeleteObject", "versionId"),
    ("DeleteObjectTagging", "tagging versionId"),
    ("DeleteObjects", "delete"),
    ("DeletePublicAccessBlock", "publicAccessBlock"),
    ("GetBucketAccelerateConfiguration", "accelerate"),
    ("GetBucketAcl", "acl"),
    ("GetBucketCors", "cors"),
    ("GetBucketEncryption", "encryption"),
    ("GetBucketLifecycleConfiguration", "lifecycle"),
    ("GetBucketLocation", "location"),
    ("GetBucketLogging", "logging"),
    ("GetBucketNotificationConfiguration", "notification"),
    ("GetBucketOwnershipControls", "ownershipControls"),
    ("GetBucketPolicy", "policy"),
    ("GetBucketPolicyStatus", "policyStatus"),
    ("GetBucketReplication", "replication"),
    ("GetBucketRequestPayment", "requestPayment"),
    ("GetBucketTagging", "tagging"),
    ("GetBucketVersioning", "versioning"),
    ("GetBucketWebsite", "website"),
    ("GetObject", "*"),
    ("GetObjectAcl", "acl versionId"),
    ("GetObjectAttributes", "attributes versionId"),
    ("GetObjectLegalHold", "legal-hold versionId"),
    ("GetObjectLockConfiguration", "object-lock"),
    ("GetObjectRetention", "retention versionId"),
    ("GetObjectTagging", "tagging versionId"),
    ("GetPublicAccessBlock", "publicAccessBlock"),
    ("HeadBucket", ""),
    ("HeadObject", "*"),
    ("ListBuckets", "bucket-region continuation-token max-buckets prefix"),
    ("ListMultipartUploads", "uploads delimiter encoding-type key-marker max-uploads prefix upload-id-marker"),
    ("ListObjectVersions", "versions delimiter encoding-type key-marker max-keys prefix version-id-marker"),
    ("ListObjects", "delimiter encoding-type marker max-keys prefix"),
    ("ListObjectsV2", "list-type continuation-token delimiter encoding-type fetch-owner max-keys prefix start-after"),
    ("ListParts", "uploadId encoding-type max-parts part-number-marker"),
    ("PostObject", ""),
    ("PutBucketAcl", "acl"),
    ("PutBucketCors", "cors"),
    ("PutBucketEncryption", "encryption"),
    ("PutBucketLifecycleConfiguration", "lifecycle"),
    ("PutBucketNotificationConfiguration", "notification"),
    ("PutBucketOwnershipControls", "ownershipControls"),
    ("PutBucketPolicy", "policy"),
    ("PutBucketTagging", "tagging"),
    ("PutBucketVersioning", "versioning"),
    ("PutObject", ""),
    ("PutObjectAcl", "acl versionId"),
    ("PutObjectLegalHold", "legal-hold versionId"),
    ("PutObjectLockConfiguration", "object-lock"),
    ("PutObjectRetention", "retention versionId"),
    ("PutObjectTagging", "tagging versionId"),
    ("PutPublicAccessBlock", "publicAccessBlock"),
    ("UploadPart", "partNumber uploadId"),
    ("UploadPartCopy", "partNumber uploadId"),
];
/// Parameters of all operations, in lower case: the operation's name, and the parts of presigned URLs.
const COMMON_PARAMETERS: &str = "x-id awsaccesskeyid expires signature content-md5 content-type";
/// The `x-amz-*` headers that have an effect in S3, without that prefix, each with its supported values. An empty value
/// is always supported, and `*` stands for any text. The first match applies. No operation sees any other such header.
const HEADERS: &[(&str, &str)] = &[
    ("acl", "*"),
    ("bucket-object-lock-enabled", "*"),
    ("bypass-governance-retention", "*"),
    ("checksum-algorithm", "*"),
    ("checksum-crc32", "*"),
    ("checksum-crc32c", "*"),
    ("checksum-crc64nvme", "*"),
    ("checksum-mode", "*"),
    ("checksum-sha1", "*"),
    ("checksum-sha256", "*"),
    ("checksum-type", "*"),
    ("checksum-*", ""),
    ("copy-source", "*"),
    ("copy-source-if-match", "*"),
    ("copy-source-if-modified-since", "*"),
    ("copy-source-if-none-match", "*"),
    ("copy-source-if-unmodified-since", "*"),
    ("copy-source-range", "*"),
    ("copy-source-*", ""),
    ("expected-bucket-owner", OWNER),
    ("grant-*", ""),
    ("if-*", ""),
    ("max-parts", "*"),
    ("meta-*", "*"),
    ("metadata-directive", "*"),
    ("mp-object-size", "*"),
    ("object-attributes", "*"),
    ("object-lock-legal-hold", "*"),
    ("object-lock-mode", "*"),
    ("object-lock-retain-until-date", "*"),
    ("object-lock-*", ""),
    // All objects belong to the owner of their bucket.
    ("object-ownership", "BucketOwnerEnforced BucketOwnerPreferred ObjectWriter"),
    ("part-number-marker", "*"),
    ("rename-*", ""),
    ("sdk-checksum-algorithm", "*"),
    // A session may have fewer rights than its access key.
    ("security-token", ""),
    // `check_encryption` refuses it unless the cluster is encrypted.
    ("server-side-encryption", "AES256"),
    ("server-side-encryption-bucket-key-enabled", "false"),
    ("server-side-encryption*", ""),
    ("source-expected-bucket-owner", OWNER),
    // These classes differ only in their price, and in promising less than the first.
    ("storage-class", "STANDARD REDUCED_REDUNDANCY STANDARD_IA ONEZONE_IA INTELLIGENT_TIERING GLACIER_IR"),
    ("tagging", "*"),
    ("tagging-directive", "*"),
    ("trailer", "*"),
    ("transition-default-minimum-object-size", "all_storage_classes_128K varies_by_storage_class"),
    ("website-redirect-location", ""),
    ("write-offset-bytes", ""),
];

/// Standard headers that would change the meaning of a write. `curl -C` resumes an upload with the first.
const UNSUPPORTED_ON_WRITES: [&str; 3] = ["content-range", "if-modified-since", "if-unmodified-since"];

/// Returns the name of `operation` if it is supported.
pub(crate) fn known_operation(operation: &str) -> Option<&'static str> {
    OPERATIONS.iter().map(|(name, _)| *name).find(|name| *name == operation)
}

/// Fails with `NotImplemented` unless the gateway supports the operation and each part of it that has an effect.
pub(crate) fn check_features(operation: &str, headers: &HeaderMap, parameters: &Parameters) -> S3Result {
    let Some((_, own_parameters)) = OPERATIONS.iter().find(|(name, _)| *name == operation) else {
        return Err(s3_error!(NotImplemented, "the operation {operation} is not supported"));
    };
    let is_write = !["Get", "Head", "List"].iter().any(|verb| operation.starts_with(verb));
    for (name, value) in headers {
        let is_stray = name.as_str().starts_with("x-amz-copy-source") && !operation.contains("Copy")
            || name == "x-amz-copy-source-range" && operation == "CopyObject"
            || name.as_str().starts_with("if-")
                && ["Tagging", "Acl", "Retention", "Hold"].iter().any(|end| operation.ends_with(end));
        if is_write && (is_stray || UNSUPPORTED_ON_WRITES.contains(&name.as_str())) {
            return Err(s3_error!(NotImplemented, "{operation} does not support the header {name}"));
        }
        check_header(name.as_str(), &String::from_utf8_lossy(value.as_bytes()))?;
    }
    for (name, value) in parameters.iter() {
        let lower_case = name.to_ascii_lowercase();
        if allows(COMMON_PARAMETERS, &lower_case) {
            continue;
        }
        if lower_case.starts_with("x-amz-") && !lower_case.starts_with("x-amz-copy-source") {
            check_header(&lower_case, value)?;
        } else if !allows(own_parameters, name) && may_change_meaning(operation, is_write, name, value) {
            return Err(s3_error!(NotImplemented, "{operation} does not support the parameter {name:?}"));
        }
    }
    Ok(())
}

/// Returns whether a parameter that `operation` does not have may stand for another operation.
fn may_change_meaning(operation: &str, is_write: bool, name: &str, value: &str) -> bool {
    let is_known = OPERATIONS.iter().flat_map(|(_, names)| names.split_ascii_whitespace()).any(|known| known == name);
    if is_known || name.to_ascii_lowercase().starts_with("x-amz-") {
        return is_write;
    }
    // S3 selects operations by parameters without a value, as in `PUT /bucket/key?renameObject`.
    value.is_empty() || operation.starts_with("Delete")
}

/// Returns whether a header is an `x-amz-*` header without an effect, such as the tracing header of a proxy.
pub(super) fn is_ignored(name: &str, value: &[u8]) -> bool {
    name.starts_with("x-amz-") && supported_values(name).is_none_or(|values| values.is_empty() && value.is_empty())
}

fn supported_values(header: &str) -> Option<&'static str> {
    let name = header.strip_prefix("x-amz-")?;
    let matches = |pattern: &str| pattern.strip_suffix('*').map_or(name == pattern, |start| name.starts_with(start));
    HEADERS.iter().find(|(pattern, _)| matches(pattern)).map(|(_, values)| *values)
}

fn check_header(name: &str, value: &str) -> S3Result {
    match supported_values(name).filter(|_| !value.is_empty()) {
        None | Some("*") => Ok(()),
        Some("") => Err(s3_error!(NotImplemented, "the header {name:?} is not supported")),
        Some(values) if values.split(' ').any(|one| one.eq_ignore_ascii_case(value)) => Ok(()),
        Some(values) => Err(s3_error!(NotImplemented, "the header {name} supports only these values: {values}")),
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
    fn parts_without_an_effect_are_ignored() {
        assert!(is_supported("ListObjectsV2", "/b?list-type=2&metadata=true&marker=", &[("x-amz-cf-id", "1")]));
        assert!(is_supported("PutObject", "/b/k?user=7&X-Amz-Security-Token=", &[("x-amz-security-token", "")]));
    }

    #[test]
    fn unsupported_features_are_never_ignored() {
        for query in ["renameObject", "partNumber=1", "uploadId=1"] {
            assert!(!is_supported("PutObject", &format!("/b/k?{query}"), &[]), "{query}");
        }
        assert!(is_supported("PutObject", "/b/k?x-id=PutObject&X-Amz-Date=1", &[("x-amz-acl", "private")]));
        assert!(is_supported("GetObject", "/b/k?cache=1&versionId=null", &[]));
        for name in ["content-range", "if-unmodified-since", "x-amz-copy-source-range"] {
            assert!(!is_supported("PutObject", "/b/k", &[(name, "1")]), "{name}");
        }
        assert!(!is_supported("PutBucketWebsite", "/b?website", &[]));
        assert!(!is_supported("DeleteBucket", "/b?metadataConfiguration", &[]));
        assert!(!is_supported("PutObject", "/b/k?versionId=null", &[]));
        assert!(!is_supported("PutObject", "/b/k?x-amz-copy-source=b/other", &[]));
        for (name, value) in
            [("x-amz-grant-read", "id=a"), ("x-amz-if-match-size", "1"), ("x-amz-checksum-sha512", "a")]
        {
            assert!(!is_supported("PutObject", "/b/k", &[(name, value)]), "{name}");
            assert!(!is_supported("PutObject", &format!("/b/k?{name}={value}"), &[]), "{name}");
        }
    }
}
