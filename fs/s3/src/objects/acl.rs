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
    let name = ObjectName::new(&request.input.bucket, &request.input.key)?;
    caller.require(Right::Read, name.key.as_str())?;
    let grants = Some(acl::grants(store.open(&name).await?.is_public()));
    Ok(S3Response::new(dto::GetObjectAclOutput { grants, owner: Some(owner()), request_charged: None }))
}

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutObjectAclInput>,
) -> S3Result<S3Response<dto::PutObjectAclOutput>> {
    let name = ObjectName::new(&request.input.bucket, &request.input.key)?;
    store
        .set_public(caller, &name, acl::is_public_with(&request.headers, request.input.access_control_policy)?)
        .await?;
    Ok(S3Response::new(dto::PutObjectAclOutput::default()))
}
