//! `PutObject`.

use cairn_client::{Precondition, UserAttributes};
use s3s::dto::{PutObjectInput, PutObjectOutput};
use s3s::{S3Request, S3Response, S3Result};

use crate::model::conditions::WriteCondition;
use crate::model::names::ObjectName;
use crate::model::object::to_s3_etag;
use crate::model::properties::Properties;
use crate::model::stored_headers::StoredHeaders;
use crate::store::{Caller, Contents, RequestBody, Store, WritePlan};

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<PutObjectInput>,
) -> S3Result<S3Response<PutObjectOutput>> {
    let S3Request { input, headers, trailing_headers, .. } = request;
    let name = ObjectName::new(&input.bucket, &input.key)?;
    let stored_headers = StoredHeaders::of_request(&headers)?;
    let body = RequestBody::new(input.body, &headers, trailing_headers, None)?;
    let plan = WritePlan::object(store, caller, &name, &WriteCondition::of_request(&headers)?).await?;
    store.client.check_quotas(&name.key, body.size_bytes).await?;
    // A writer with a precondition would reserve the key, even after the gateway has died. The commit has it instead.
    let mut writer = Box::new(store.client.writer(name.key, Precondition::None, None));
    let hashes = body.write_to(&mut writer, store, &plan).await?;
    let properties = Properties { headers: stored_headers, checksum: hashes.checksum, ..Properties::default() };
    let user_attributes = properties.encode_into(&UserAttributes::default())?;
    plan.commit(store, Contents::Written(writer), Some(hashes.etag), user_attributes).await?;
    let mut response = S3Response::new(PutObjectOutput { e_tag: Some(to_s3_etag(hashes.etag)), ..Default::default() });
    if let Some(checksum) = properties.checksum {
        checksum.add_to(&mut response.headers);
    }
    Ok(response)
}
