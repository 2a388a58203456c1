//! `GetObjectAcl` and `PutObjectAcl`.

use cairn_proto::security::Right;
use s3s::{S3Request, S3Response, S3Result, dto};

use crate::model::acl;
use crate::model::names::ObjectName;
use crate::model::object::owner;
use crate::store::{Caller, Store};

pub(crate) async fn get(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetObjectAclInput>,
) -> S3Result<S3Response<dto::GetObjectAclOutput>> {
    let input = request.input;
    let name = ObjectName::of_version(&input.bucket, &input.key, input.version_id.as_deref())?;
    caller.require(Right::Read, name.key.as_str())?;
    let (blob, _) = store.open(&name).await?;
    let grants = Some(acl::grants(blob.is_public()));
    Ok(S3Response::new(dto::GetObjectAclOutput { grants, owner: Some(owner()), request_charged: None }))
}

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutObjectAclInput>,
) -> S3Result<S3Response<dto::PutObjectAclOutput>> {
    let S3Request { input, headers, .. } = request;
    let name = ObjectName::of_version(&input.bucket, &input.key, input.version_id.as_deref())?;
    store.set_public(caller, &name, acl::is_public_with(&headers, input.access_control_policy)?).await?;
    Ok(S3Response::new(dto::PutObjectAclOutput::default()))
}
