//! The operations on a bucket's lifecycle rules.

use cairn_client::Key;
use cairn_proto::wire::{BucketSetting, BucketSettingKind};
use s3s::dto::{self, BucketLifecycleConfiguration, TransitionDefaultMinimumObjectSize as MinimumSize};
use s3s::{S3ErrorCode, S3Request, S3Response, S3Result, s3_error};
use uuid::Uuid;

use crate::model::lifecycle::{Rules, check_noncurrent_action};
use crate::model::names::bucket_marker;
use crate::model::xml;
use crate::store::{Caller, Store};

/// Ends a stored document whose request chose that minimum size. The choice has no effect without transitions, but
/// Terraform waits until it reads the same one.
const VARYING_SIZE_COMMENT: &str = "<!--varies_by_storage_class-->";

fn minimum_size_of(document: &str) -> MinimumSize {
    let varies = document.ends_with(VARYING_SIZE_COMMENT);
    MinimumSize::from_static(if varies {
        MinimumSize::VARIES_BY_STORAGE_CLASS
    } else {
        MinimumSize::ALL_STORAGE_CLASSES_128K
    })
}

pub(crate) async fn get(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetBucketLifecycleConfigurationInput>,
) -> S3Result<S3Response<dto::GetBucketLifecycleConfigurationOutput>> {
    let document = store.read_setting(caller, &request.input.bucket, BucketSettingKind::Lifecycle).await?;
    let document =
        document.ok_or_else(|| s3_error!(NoSuchLifecycleConfiguration, "the bucket has no lifecycle rules"))?;
    let rules = Some(xml::decode::<BucketLifecycleConfiguration>(document.as_bytes())?.rules);
    let transition_default_minimum_object_size = Some(minimum_size_of(&document));
    Ok(S3Response::new(dto::GetBucketLifecycleConfigurationOutput { rules, transition_default_minimum_object_size }))
}

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutBucketLifecycleConfigurationInput>,
) -> S3Result<S3Response<dto::PutBucketLifecycleConfigurationOutput>> {
    let (bucket, mut configuration) = (request.input.bucket, request.input.lifecycle_configuration.unwrap_or_default());
    for rule in configuration.rules.iter_mut().filter(|rule| rule.id.as_ref().is_none_or(String::is_empty)) {
        rule.id = Some(Uuid::now_v7().to_string());
    }
    let marker = bucket_marker(&bucket)?;
    let expires_versions = Rules::new(&configuration.rules, marker.as_str())?.expire_versions();
    configuration.rules.iter().try_for_each(check_noncurrent_action)?;
    configuration.rules.iter().try_for_each(require_selection)?;
    let mut document = xml::encode(&configuration)?;
    if request
        .input
        .transition_default_minimum_object_size
        .is_some_and(|it| it.as_str() == MinimumSize::VARIES_BY_STORAGE_CLASS)
    {
        document.push_str(VARYING_SIZE_COMMENT);
    }
    let transition_default_minimum_object_size = Some(minimum_size_of(&document));
    if xml::decode::<BucketLifecycleConfiguration>(document.as_bytes())? != configuration {
        return Err(s3_error!(InvalidArgument, "a rule has a control character, or a Date that is not in UTC"));
    }
    let setting = BucketSetting { expires_versions, ..BucketSetting::new(BucketSettingKind::Lifecycle, document) };
    store_rules(store, caller, &marker, setting).await?;
    Ok(S3Response::new(dto::PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size }))
}

/// Applications send actions on versions to buckets without versioning too. There, a missing right only leaves
/// those actions without effect.
async fn store_rules(store: &Store, caller: &Caller, marker: &Key, setting: BucketSetting) -> S3Result {
    let Err(refusal) = store.change_setting(caller, marker, &setting).await else { return Ok(()) };
    if !setting.expires_versions || *refusal.code() != S3ErrorCode::AccessDenied {
        return Err(refusal);
    }
    let setting = BucketSetting { expires_versions: false, ..setting };
    caller.require_to_set(&setting, marker.as_str())?;
    if store.setting(marker, BucketSettingKind::Versioning).await?.is_some() {
        return Err(refusal);
    }
    store.change_setting(caller, marker, &setting).await
}

/// Fails if a new rule selects all objects only by omission. Stored rules of that kind stay in effect.
fn require_selection(rule: &dto::LifecycleRule) -> S3Result<()> {
    let only_empty_and =
        dto::LifecycleRuleFilter { and: Some(dto::LifecycleRuleAndOperator::default()), ..Default::default() };
    if rule.prefix.is_none() && rule.filter.as_ref().is_none_or(|filter| *filter == only_empty_and) {
        return Err(s3_error!(
            MalformedXML,
            "a rule has no selection; add a Filter with a condition, or an empty Filter for all objects"
        ));
    }
    Ok(())
}

pub(crate) async fn delete(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::DeleteBucketLifecycleInput>,
) -> S3Result<S3Response<dto::DeleteBucketLifecycleOutput>> {
    store.write_setting(caller, &request.input.bucket, BucketSettingKind::Lifecycle, None).await?;
    Ok(S3Response::new(dto::DeleteBucketLifecycleOutput::default()))
}

#[test]
fn stored_rule_without_a_selection_stays_in_effect() {
    let stored =
        b"<LifecycleConfiguration><Rule><Expiration><Days>1</Days></Expiration><Status>Enabled</Status></Rule>\
        </LifecycleConfiguration>";
    let rules = xml::decode::<BucketLifecycleConfiguration>(stored).unwrap().rules;
    assert!(Rules::new(&rules, "b/").is_ok() && require_selection(&rules[0]).is_err());
}
