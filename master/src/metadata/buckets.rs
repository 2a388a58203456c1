//! The settings of buckets, and the list of what is public.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::records::{EXPIRED_KEYS_LIMIT, Key, PublicBlock, UploadKey, bucket_of};
use cairn_proto::security::Right;
use cairn_proto::wire::{BucketSettingKind, PublicAction};
use cairn_proto::{Refusal, wire};

use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::metadata::access::{check_manages_versions, check_s3_signer, permits};
use crate::metadata::blobs::plan_public_access;
use crate::metadata::queues::plan_notification_setting;
use crate::state::buckets::{restart_pass, setting_key, write_setting};
use crate::state::failure::{Failure, StateError};
use crate::state::ledger::RequestId;
use crate::state::objects::{VersionExpiry, plan_versioning_setting};
use crate::state::settings_record::whole_ms;
use crate::state::{State, damaged, decode, keys};
use crate::store::StoreSession;

/// Limits of the list of what is public: its grants, its buckets with public objects, and the keys of each.
const LISTED_GRANTS_LIMIT: usize = 1000;
const LISTED_BUCKETS_LIMIT: usize = 100;
const LISTED_KEYS_LIMIT: usize = 10;
/// Maximum number of lifecycle passes that one request examines.
const PASSES_LIMIT: usize = 1000;
const DAY_MS: u64 = 86_400_000;

/// Handles requests that read or change the settings of buckets.
pub(crate) struct BucketManager {
    context: Context,
}

impl BucketManager {
    /// Creates the manager for one election.
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }

    pub(crate) fn get(
        &self,
        request: &wire::GetBucketSettingsRequest,
    ) -> Result<wire::GetBucketSettingsResponse, Failure> {
        let view = self.context.ledger.view()?;
        let state = State(view.as_ref());
        let (file, mut settings) = (file_of_marker(&state, &request.marker)?, Vec::new());
        for kind in BucketSettingKind::ALL.iter().filter(|kind| request.kinds().any(|wanted| wanted == **kind)) {
            let found = state.message::<wire::BucketSetting>(&setting_key(*kind, &request.marker))?;
            settings.extend(found.map(|found| found.record));
        }
        let allows_public_access = state.allows_public_access()? && !overlooks_block(&state, request)?;
        Ok(wire::GetBucketSettingsResponse { settings, file, allows_public_access })
    }

    /// Replaces or removes a setting, if the sender's `rights` allow it.
    pub(crate) async fn set(
        &self,
        rights: Option<&wire::Rights>,
        request: &wire::SetBucketSettingRequest,
    ) -> Result<wire::BucketChangeResponse, Failure> {
        let (id, marker) = (RequestId::try_from(request.request)?, request.marker.as_str());
        let setting = request.setting.as_ref().ok_or_else(|| Refusal::invalid("the setting is missing"))?;
        setting.check(marker)?;
        if let Some((right, start)) = rights.and_then(|rights| setting.missing_right(&rights.grants, marker)) {
            let why =
                format!("the access key may not {right} {start:?}, which the {} setting needs", setting.kind().name());
            return Err(Refusal::AccessDenied { why }.into());
        }
        let plan = |session: &mut StoreSession| {
            if let Some(signer) = &request.on_behalf_of {
                check_s3_signer(&State(session), signer, self.context.clock.unix_ms())?;
            }
            if setting.manages_versions() {
                check_manages_versions(&State(session), rights, request.on_behalf_of.as_ref(), marker)?;
            }
            file_of_marker(&State(session), marker)?;
            if !setting.document.is_empty() {
                self.context.ledger.check_free_space()?;
            }
            plan_versioning_setting(session, marker, setting)?;
            plan_notification_setting(session, marker, setting, request.reports_existing)?;
            if !setting.grants.is_empty() {
                plan_public_access(session)?;
            }
            let stored = State(session).message::<wire::BucketSetting>(&setting_key(setting.kind(), marker))?;
            let resumes = setting.expires_versions && State(session).version_expiry(marker)? == VersionExpiry::Paused;
            // Programs repeat their rules at each start. That is no change, so it must not confirm a downtime.
            if !resumes && stored.is_some_and(|stored| stored.record == *setting) {
                restart_pass(session, marker, setting);
            } else {
                write_setting(session, marker, setting);
            }
            Ok(wire::BucketChangeResponse::default())
        };
        self.context.ledger.transact_once(id, plan).await
    }

    /// Lists what is public in the buckets that `rights` allow listing.
    pub(crate) async fn list_public(&self, rights: Option<wire::Rights>) -> Result<wire::ListPublicResponse, Failure> {
        let list = move |state: &State<'_>| {
            let (mut grants, mut objects) =
                (public_grants(state, rights.as_ref())?, public_objects(state, rights.as_ref())?);
            let is_truncated = grants.len() > LISTED_GRANTS_LIMIT || objects.len() > LISTED_BUCKETS_LIMIT;
            grants.truncate(LISTED_GRANTS_LIMIT);
            objects.truncate(LISTED_BUCKETS_LIMIT);
            Ok(wire::ListPublicResponse {
                allows_public_access: state.allows_public_access()?,
                grants,
                objects,
                is_truncated,
            })
        };
        self.context.ledger.scan(0, list).await
    }

    /// Lists the passes that have not ended today. None is due while the state may have rules that were removed since.
    pub(crate) async fn due_passes(&self, start_after: &str) -> Result<wire::ListLifecyclePassesResponse, Failure> {
        let start = keys::successor(&keys::named(keys::LIFECYCLE_PASSES, start_after));
        let now_ms = self.context.clock.read(&State(self.context.ledger.view()?.as_ref()))?.confirmed_date_ms();
        let mut passes = Vec::new();
        let page = move |state: &State<'_>| Ok(state.page(keys::LIFECYCLE_PASSES, &start, PASSES_LIMIT)?);
        for (at, found) in self.context.ledger.scan(0, page).await? {
            passes.push(wire::LifecyclePass {
                version: found.version,
                ..decode(&at, &found.record).map_err(StateError::from)?
            });
        }
        let continue_after = passes.get(PASSES_LIMIT - 1).map_or_default(|last| last.marker.clone());
        let view = self.context.ledger.view()?;
        let is_outdated = State(view.as_ref()).exists(keys::OLDER_STATE)?;
        passes.retain(|pass| !is_outdated && pass.finished_day != now_ms / DAY_MS);
        for pass in &mut passes {
            pass.versions_paused = State(view.as_ref()).version_expiry(&pass.marker)? == VersionExpiry::Paused;
        }
        Ok(wire::ListLifecyclePassesResponse { passes, continue_after, now_ms })
    }

    /// Returns the time since each key got its present contents.
    pub(crate) async fn key_ages(&self, request: wire::GetKeyAgesRequest) -> Result<wire::GetKeyAgesResponse, Failure> {
        if request.keys.len() > EXPIRED_KEYS_LIMIT {
            return Err(Refusal::invalid(format!("the request must have at most {EXPIRED_KEYS_LIMIT} keys")).into());
        }
        let clock = Arc::clone(&self.context.clock);
        let read = move |state: &State<'_>| {
            let time = state.time_for_lifecycle(clock.read(state)?, &request.marker, request.client_ms)?;
            let mut ages_ms = Vec::new();
            for key in request.keys {
                ages_ms.push(whole_ms(state.age_of_key(&Key::try_from(key).map_err(Refusal::from)?, &time)?));
            }
            Ok(wire::GetKeyAgesResponse { ages_ms, now_ms: time.date_ms })
        };
        self.context.ledger.scan(0, read).await
    }
}

/// Returns the file number of a marker. Fails if it does not exist.
fn file_of_marker(state: &State<'_>, marker: &str) -> Result<u64, Failure> {
    let found = state.entry(&Key::try_from(marker).map_err(Refusal::from)?)?;
    Ok(found.ok_or_else(|| Refusal::KeyNotFound { key: marker.to_owned() })?.record.file)
}

/// Returns whether `request` omits a public access block that has an effect. The sender could not enforce it.
fn overlooks_block(state: &State<'_>, request: &wire::GetBucketSettingsRequest) -> Result<bool, StateError> {
    let kind = BucketSettingKind::PublicAccessBlock;
    if request.kinds().any(|wanted| wanted == kind) {
        return Ok(false);
    }
    let block = state.message::<wire::BucketSetting>(&setting_key(kind, &request.marker))?;
    Ok(block.is_some_and(|block| block.record != PublicBlock::setting(std::iter::empty())))
}

fn public_grants(state: &State<'_>, rights: Option<&wire::Rights>) -> Result<Vec<wire::PublicGrant>, StateError> {
    let is_listed = |grant: &wire::PublicGrant| {
        grant.action() != PublicAction::Locate && permits(rights, Right::List, &grant.prefix)
    };
    let mut grants = Vec::new();
    for kind in BucketSettingKind::PUBLIC {
        let mut start = Bytes::new();
        while grants.len() <= LISTED_GRANTS_LIMIT
            && let Some((at, found)) = state.page(&setting_key(*kind, ""), &start, 1)?.pop()
        {
            let marker = String::from_utf8_lossy(&at[setting_key(*kind, "").len()..]);
            if !PublicBlock::suspends(&state.public_limits(&marker)?, *kind) {
                grants.extend(decode::<wire::BucketSetting>(&at, &found.record)?.grants.into_iter().filter(is_listed));
            }
            start = keys::successor(&at);
        }
    }
    Ok(grants)
}

/// Reads the first public keys of each bucket, and skips its others.
fn public_objects(state: &State<'_>, rights: Option<&wire::Rights>) -> Result<Vec<wire::PublicObjects>, StateError> {
    let (mut buckets, mut start) = (Vec::new(), Bytes::new());
    while buckets.len() <= LISTED_BUCKETS_LIMIT {
        let page = state.page(keys::PUBLIC_KEYS, &start, LISTED_KEYS_LIMIT + 1)?;
        let mut names: Vec<_> =
            page.iter().map(|(at, _)| String::from_utf8_lossy(&at[keys::PUBLIC_KEYS.len()..]).into_owned()).collect();
        let Some(first) = names.first() else { break };
        let marker = bucket_of(first).ok_or_else(|| damaged(&page[0].0, &"the key is in no bucket"))?.to_owned();
        start = keys::end_of(&keys::named(keys::PUBLIC_KEYS, &marker));
        names.retain(|key| key.starts_with(&marker));
        let has_more = names.len() > LISTED_KEYS_LIMIT;
        names.truncate(LISTED_KEYS_LIMIT);
        let is_suspended = PublicBlock::Acls.applies(&state.public_limits(&marker)?);
        if marker != UploadKey::ROOT && !is_suspended && permits(rights, Right::List, &marker) {
            buckets.push(wire::PublicObjects { marker, keys: names, has_more });
        }
    }
    Ok(buckets)
}
