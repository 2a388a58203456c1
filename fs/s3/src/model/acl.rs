//! The two ACLs that the gateway enforces.

use http::HeaderMap;
use s3s::dto::{AccessControlPolicy, Grant, Grantee, Owner, Permission, Type};
use s3s::{S3Error, S3Result, s3_error};

use super::object::owner;

const HEADER: &str = "x-amz-acl";
const EVERYONE: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
pub(crate) const PUBLIC_READ: &str = "public-read";

/// Returns whether the canned ACL of a request is `public-read`.
pub(crate) fn is_public(headers: &HeaderMap) -> S3Result<bool> {
    let mut values = headers.get_all(HEADER).iter();
    let name = values.next().map(|value| String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase());
    match (name.as_deref().unwrap_or_default(), values.next()) {
        ("" | "private" | "bucket-owner-read" | "bucket-owner-full-control", None) => Ok(false),
        (PUBLIC_READ, None) => Ok(true),
        ("public-read-write" | "authenticated-read" | "aws-exec-read" | "log-delivery-write", None) => {
            Err(unsupported())
        }
        _ => Err(s3_error!(InvalidArgument, "{HEADER} must name one canned ACL")),
    }
}

/// Like [`is_public`], for a request that may list the grants instead.
pub(crate) fn is_public_with(headers: &HeaderMap, document: Option<AccessControlPolicy>) -> S3Result<bool> {
    let document = match (headers.contains_key(HEADER), document) {
        (true, None) => return is_public(headers),
        (false, Some(document)) => document,
        _ => return Err(s3_error!(InvalidRequest, "the request must have either {HEADER} or a list of grants")),
    };
    let (mut has_owner, mut has_everyone) = (false, false);
    for Grant { grantee, permission } in document.grants.unwrap_or_default() {
        let Grantee { id, uri, email_address, .. } = grantee.ok_or_else(unsupported)?;
        if email_address.is_some() {
            return Err(s3_error!(UnresolvableGrantByEmailAddress, "no user has an email address"));
        }
        match (&id, uri.as_deref(), permission.as_ref().map(Permission::as_str)) {
            (Some(_), ..) if id != owner().id => return Err(s3_error!(InvalidArgument, "the grantee does not exist")),
            (Some(_), None, Some(Permission::FULL_CONTROL)) => has_owner = true,
            (None, Some(EVERYONE), Some(Permission::READ)) => has_everyone = true,
            _ => return Err(unsupported()),
        }
    }
    if has_owner { Ok(has_everyone) } else { Err(unsupported()) }
}

/// Returns the grants of `public-read` or `private`.
pub(crate) fn grants(is_public: bool) -> Vec<Grant> {
    let grant = |kind, Owner { display_name, id }, uri, permission| Grant {
        grantee: Some(Grantee { type_: Type::from_static(kind), display_name, id, uri, email_address: None }),
        permission: Some(Permission::from_static(permission)),
    };
    let everyone = is_public.then(|| grant(Type::GROUP, Owner::default(), Some(EVERYONE.to_owned()), Permission::READ));
    everyone.into_iter().chain([grant(Type::CANONICAL_USER, owner(), None, Permission::FULL_CONTROL)]).collect()
}

fn unsupported() -> S3Error {
    s3_error!(NotImplemented, "only the ACLs private and public-read are supported")
}
