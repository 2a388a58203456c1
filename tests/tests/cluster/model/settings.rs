//! Changes and checks bucket settings and the ACLs of objects.

use cairn_tests::s3_client::S3Error;
use cairn_tests::wait;
use serde_json::json;

use super::state::Model;
use super::step::{Setting, bucket_of};
use super::subject::{DEADLINE, Subject};

const TAGS: &str = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
const CORS: &str = "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin>\
    </CORSRule></CORSConfiguration>";

/// Returns the subresource of a setting, and a part of its document that shows that it is set.
fn subresource(setting: Setting) -> (&'static str, &'static str) {
    match setting {
        Setting::PublicAcl => ("acl", "AllUsers"),
        Setting::Policy => ("policy", "s3:GetObject"),
        Setting::Tags => ("tagging", "<Value>b</Value>"),
        Setting::Cors => ("cors", "<AllowedOrigin>*"),
    }
}

pub(super) fn configure(subject: &mut Subject, key: &str, setting: Setting, is_set: bool) -> Result<(), S3Error> {
    let resource = format!("arn:aws:s3:::{key}d/*");
    let statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource});
    let policy = json!({"Statement": [statement]}).to_string();
    let (method, header, body) = match setting {
        Setting::PublicAcl => ("PUT", Some(("x-amz-acl", if is_set { "public-read" } else { "private" })), ""),
        _ if !is_set => ("DELETE", None, ""),
        Setting::Policy => ("PUT", None, policy.as_str()),
        Setting::Tags => ("PUT", None, TAGS),
        Setting::Cors => ("PUT", None, CORS),
    };
    subject.s3.subresource(method, key, subresource(setting).0, header.as_slice(), body).map(drop)
}

pub(super) fn expire(subject: &mut Subject, key: &str) -> Result<(), S3Error> {
    let (bucket, name) = key.split_once('/').unwrap();
    let rules = format!(
        "<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix>{name}</Prefix>\
         <Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>"
    );
    subject.s3.subresource("PUT", bucket, "lifecycle", &[], &rules)?;
    wait::until_true("the object has expired", DEADLINE, || {
        matches!(subject.s3.header(key, "etag"), Err(S3Error::Status { status: 404, .. }))
    });
    subject.s3.subresource("DELETE", bucket, "lifecycle", &[], "").map(drop)
}

pub(super) fn check(subject: &mut Subject, model: &Model) {
    for key in model.files.keys().filter(|key| key.contains('/') && model.files.contains_key(bucket_of(key))) {
        for setting in Setting::ALL.into_iter().filter(|it| *it == Setting::PublicAcl || bucket_of(key) == key) {
            let (name, evidence) = subresource(setting);
            let is_set = match subject.s3.subresource("GET", key, name, &[], "") {
                Err(S3Error::Status { status: 404, .. }) => false,
                document => document.unwrap().contains(evidence),
            };
            let expected = model.settings.get(key).and_then(|settings| settings.get(&setting));
            assert!(expected == Some(&false) || is_set == expected.is_some(), "{setting:?} of {key} is {is_set}");
        }
    }
}
