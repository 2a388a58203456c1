//! `PutObject`.

use cairn_client::{Committed, Precondition, UserAttributes};
use cairn_proto::records::VersionId;
use http::HeaderMap;
use s3s::dto::{PutObjectInput, PutObjectOutput};
use s3s::{S3Request, S3Response, S3Result};

use crate::error::to_s3;
use crate::model::body_check::Hashes;
use crate::model::conditions::WriteCondition;
use crate::model::names::ObjectName;
use crate::model::object::to_s3_etag;
use crate::model::properties::{CHECKSUM_BYTES, Properties};
use crate::model::version::written_id;
use crate::model::{acl, lock};
use crate::store::{Caller, Contents, RepetitionCheck, RequestBody, Store, WritePlan};

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<PutObjectInput>,
) -> S3Result<S3Response<PutObjectOutput>> {
    let name = ObjectName::new(&request.input.bucket, &request.input.key)?;
    let (hashes, version) =
        write(store, caller, &name, &request.headers, RequestBody::of_request(&request, None)?).await?;
    let (e_tag, version_id) = (Some(to_s3_etag(hashes.etag)), written_id(version));
    let mut response = S3Response::new(PutObjectOutput { e_tag, version_id, ..Default::default() });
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
    mut body: RequestBody,
) -> S3Result<(Hashes, Option<VersionId>)> {
    let mut properties = Properties::of_request(headers, CHECKSUM_BYTES)?;
    let (condition, is_public) = (WriteCondition::of_request(headers)?, acl::is_public(headers)?);
    let lock = lock::of_request(headers)?;
    let repetition = RepetitionCheck::new(store, caller, &name.key, &condition, &mut body);
    let (hashes, committed) = match WritePlan::object(store, caller, name, &condition, lock).await {
        Ok(plan) => {
            let plan = plan.publishing(store, caller, name, is_public).await?;
            upload(store, name, &plan, properties.clone(), body).await?
        }
        Err(refusal) if repetition.needs_body(&refusal).await? => (body.receive(store, None).await?.0, Err(refusal)),
        Err(refusal) => return Err(refusal),
    };
    let version = match committed {
        Ok(committed) => committed.version,
        // The first attempt may also have been committed while this one was in flight.
        Err(refusal) => {
            properties.checksum.clone_from(&hashes.checksum);
            Box::pin(repetition.confirm(refusal, &hashes, &properties, is_public, lock)).await?
        }
    };
    Ok((hashes, version))
}

/// Writes and commits `body`. Returns its hashes even if the commit fails.
async fn upload(
    store: &Store,
    name: &ObjectName,
    plan: &WritePlan,
    mut properties: Properties,
    body: RequestBody,
) -> S3Result<(Hashes, S3Result<Committed>)> {
    store.client.check_quotas(&name.key, body.min_bytes()).await.map_err(to_s3)?;
    // A writer with a precondition would reserve the key, even after the gateway has died. The commit has it instead.
    let mut writer = Box::new(store.client.writer(name.key.clone(), Precondition::None, None));
    let (hashes, written) = body.receive(store, Some((&mut *writer, plan))).await?;
    if let Err(refusal) = written {
        return Ok((hashes, Err(refusal)));
    }
    properties.checksum.clone_from(&hashes.checksum);
    let user_attributes = properties.encode_into(&UserAttributes::default())?;
    let committed = plan.commit(store, Contents::Written(writer), Some(hashes.etag), user_attributes).await;
    Ok((hashes, committed))
}
