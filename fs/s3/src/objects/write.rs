//! `PutObject`.

use cairn_client::{Precondition, UserAttributes};
use http::HeaderMap;
use s3s::dto::{PutObjectInput, PutObjectOutput};
use s3s::{S3Request, S3Response, S3Result};

use crate::model::acl;
use crate::model::body_check::Hashes;
use crate::model::conditions::WriteCondition;
use crate::model::names::ObjectName;
use crate::model::object::to_s3_etag;
use crate::model::properties::{CHECKSUM_BYTES, Properties};
use crate::store::{Caller, Contents, RequestBody, Store, WritePlan};

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<PutObjectInput>,
) -> S3Result<S3Response<PutObjectOutput>> {
    let name = ObjectName::new(&request.input.bucket, &request.input.key)?;
    let hashes = write(store, caller, &name, &request.headers, RequestBody::of_request(&request, None)?).await?;
    let mut response = S3Response::new(PutObjectOutput { e_tag: Some(to_s3_etag(hashes.etag)), ..Default::default() });
    if let Some(checksum) = hashes.checksum {
        checksum.add_to(&mut response.headers);
    }
    Ok(response)
}

/// Stores `body` as the object `name`, with the properties and under the conditions in `headers`.
pub(crate) async fn write(
    store: &Store,
    caller: &Caller,
    name: &ObjectName,
    headers: &HeaderMap,
    body: RequestBody,
) -> S3Result<Hashes> {
    let mut properties = Properties::of_request(headers, CHECKSUM_BYTES)?;
    let plan = WritePlan::object(store, caller, name, &WriteCondition::of_request(headers)?).await?;
    let plan = plan.publishing(store, caller, name, acl::is_public(headers)?).await?;
    store.client.check_quotas(&name.key, body.min_bytes()).await?;
    // A writer with a precondition would reserve the key, even after the gateway has died. The commit has it instead.
    let mut writer = Box::new(store.client.writer(name.key.clone(), Precondition::None, None));
    let hashes = body.write_to(&mut writer, store, &plan).await?;
    properties.checksum.clone_from(&hashes.checksum);
    let user_attributes = properties.encode_into(&UserAttributes::default())?;
    plan.commit(store, Contents::Written(writer), Some(hashes.etag), user_attributes).await?;
    Ok(hashes)
}
