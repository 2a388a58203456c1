//! The JSON body that a webhook gets. It is MinIO's, which adds `EventName` and `Key` to S3's.

use std::time::{Duration, UNIX_EPOCH};

use cairn_proto::Refusal;
use cairn_proto::records::{DELIMITER, StampedEntry, VersionId};
use cairn_proto::wire::QueuedFile;
use serde_json::{Value, json};

use super::object::{LATEST_TIME_SECONDS, OWNER, etag_of};

/// Returns the event for a change. Fails if the masters' record of it is not valid.
pub(crate) fn event_of(file: &QueuedFile, region: &str) -> Result<Value, Refusal> {
    let (bucket, name) = file.key.split_once(DELIMITER).ok_or_else(|| Refusal::invalid("the key is in no bucket"))?;
    let mut object = json!({
        "key": form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>(),
        // With a fixed width, receivers can compare sequencers as text. A version that a removal uncovers follows it.
        "sequencer": format!("{:016X}", 2 * file.index + u64::from(file.entry.is_some())),
    });
    if let Some(entry) = file.entry.clone().map(StampedEntry::try_from).transpose()? {
        object["size"] = entry.entry.size_bytes.into();
        object["eTag"] = etag_of(&entry).to_string().into();
    }
    if let Some(id) = VersionId::from_wire(file.version_id) {
        object["versionId"] = id.to_string().into();
    }
    let time = UNIX_EPOCH + Duration::from_millis(file.at_ms.min(LATEST_TIME_SECONDS * 1000));
    let (event, owner) = (file.event().s3_name(), json!({ "principalId": OWNER }));
    // The masters do not record the request. Its fields are present because typed receivers require them.
    let record = json!({
        "eventVersion": "2.0",
        "eventSource": "minio:s3",
        "awsRegion": region,
        "eventTime": humantime::format_rfc3339_millis(time).to_string(),
        "eventName": event,
        "userIdentity": owner,
        "requestParameters": { "principalId": OWNER, "region": region, "sourceIPAddress": "" },
        "responseElements": { "x-amz-request-id": "", "x-amz-id-2": "" },
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": file.rule,
            "bucket": { "name": bucket, "ownerIdentity": owner, "arn": format!("arn:aws:s3:::{bucket}") },
            "object": object,
        },
        "source": { "host": "", "port": "", "userAgent": "" },
    });
    Ok(json!({ "EventName": event, "Key": file.key, "Records": [record] }))
}
