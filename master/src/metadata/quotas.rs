//! Requests that set and read quotas, and the job that counts the keys under a new quota.
//!
//! From the command that sets a quota on, every change of a key adds to its counters. The count compares the counters
//! with the keys in one view and adds the difference, so it needs no pause of the writers.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::records::{Key, Usage, wire_layout};
use cairn_proto::wire::get_quotas_request::Target;
use cairn_proto::{Refusal, wire};
use tonic::async_trait;

use crate::cluster::nodes::Nodes;
use crate::metadata::access::manages_versions;
use crate::metadata::blobs::enters_queue;
use crate::state::cluster_clock::ClusterClock;
use crate::state::failure::{Failure, StateError};
use crate::state::format::is_usable;
use crate::state::history::UNFINISHED_FORMAT;
use crate::state::job::{Job, JobSpec};
use crate::state::key_rules::KeyRules;
use crate::state::ledger::{Ledger, RequestId};
use crate::state::quota::{add_usage, put_quota};
use crate::state::{State, keys};
use crate::store::{StoreSession, WriteWatch};

/// Maximum number of quotas. All of them fit in one response.
const QUOTAS_LIMIT: usize = 2000;
/// Delay before the first count of an election, and after a failed count.
const COUNT_DELAY: Duration = Duration::from_millis(200);

/// Handles requests on quotas.
#[derive(Clone)]
pub(crate) struct QuotaManager {
    ledger: Ledger,
    clock: Arc<ClusterClock>,
    nodes: Arc<Nodes>,
}

/// The correction of a quota's counters, valid while the marker of the count has `version`.
struct Count {
    quota: wire::Quota,
    version: Option<u64>,
    correction: Usage,
}

impl QuotaManager {
    /// Creates the quota manager for one election.
    pub(crate) fn new(ledger: Ledger, clock: Arc<ClusterClock>, nodes: Arc<Nodes>) -> Self {
        Self { ledger, clock, nodes }
    }

    /// Creates, changes or removes a quota.
    pub(crate) async fn set(&self, request: wire::SetQuotaRequest) -> Result<wire::SetQuotaResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        if !request.prefix.is_empty() {
            Key::check(&request.prefix).map_err(Refusal::from)?;
        }
        let plan = |session: &mut StoreSession| {
            let existed = plan_set(session, &request.prefix, request.limits)?;
            Ok(wire::SetQuotaResponse { existed, applied_index: 0 })
        };
        self.ledger.transact_once(id, plan).await
    }

    /// Returns all quotas.
    pub(crate) async fn list(&self, request: wire::ListQuotasRequest) -> Result<Vec<wire::Quota>, Failure> {
        self.ledger.scan(request.min_applied_index, |state| Ok(state.quotas()?)).await
    }

    /// Returns the quotas and the layout that apply to a key or a prefix.
    pub(crate) async fn get(
        &self,
        rights: Option<&wire::Rights>,
        request: wire::GetQuotasRequest,
    ) -> Result<wire::GetQuotasResponse, Failure> {
        let view = self.ledger.view_at(request.min_applied_index).await?;
        self.ledger.read_keys(view, |state| {
            let (key, start) = match request.target.unwrap_or(Target::Prefix(String::new())) {
                Target::Key(key) => (Some(Key::try_from(key.as_str()).map_err(Refusal::from)?), key),
                Target::Prefix(prefix) => (None, prefix),
            };
            let entry = key.as_ref().map_or(Ok(None), |key| state.stamped_entry(key))?;
            let [kept_by_overwrite, kept_by_append] = match &key {
                Some(key) if state.versioning_of(key.as_str())?.is_some() => {
                    let may_replace = manages_versions(rights, key.as_str());
                    let kept = state.usage_kept_by_write(key, may_replace, &self.clock.read(state)?)?;
                    kept.map(|Usage { bytes, keys }| Some(wire::UsageGrowth { bytes, keys }))
                }
                _ => [None; 2],
            };
            let rules = KeyRules::read(state)?;
            let quotas = state.quotas_over(&rules, &start)?;
            let upload_bytes = if quotas.is_empty() { 0 } else { state.upload_bytes_for(&start)?.unsigned_abs() };
            let layout = match state.placement_of(&rules, &start)? {
                Some(rule) => self.nodes.pool_layout(rule.pool, &state.cluster_settings()?.layout),
                None => None,
            };
            Ok(wire::GetQuotasResponse {
                layout: layout.as_ref().map(wire_layout),
                quotas,
                key_bytes: entry.map_or(0, |entry| entry.stored_bytes()) + upload_bytes,
                key_exists: entry.is_some(),
                kept_by_overwrite,
                kept_by_append,
                enters_queue: key.as_ref().map_or(Ok(false), |key| enters_queue(state, &rules, key))?,
                allows_unfinished: is_usable(*state, UNFINISHED_FORMAT, &self.ledger.member_formats())?,
                shortage: self.ledger.shortage().unwrap_or_default(),
            })
        })
    }

    /// Creates the job that counts the keys of new quotas.
    pub(crate) fn count_job(&self) -> impl Job + use<> {
        CountJob { quotas: self.clone(), marked: self.ledger.watch(keys::UNCOUNTED_QUOTAS) }
    }

    /// Counts the keys of each quota that is marked for it.
    pub(crate) async fn count(&self) -> Result<(), Failure> {
        while !State(self.ledger.view()?.as_ref()).page(keys::UNCOUNTED_QUOTAS, keys::UNCOUNTED_QUOTAS, 1)?.is_empty() {
            let Some(count) = self.ledger.scan(0, |state| Ok(next_count(state)?)).await? else { break };
            self.ledger.transact(|session| Ok(plan_correction(session, &count)?)).await?;
        }
        Ok(())
    }
}

struct CountJob {
    quotas: QuotaManager,
    marked: WriteWatch,
}

#[async_trait]
impl Job for CountJob {
    fn spec(&self) -> JobSpec {
        JobSpec::new("quota count", COUNT_DELAY).delayed(COUNT_DELAY)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        if self.marked.take_change() {
            self.quotas.count().await.inspect_err(|_| self.marked.repeat())?;
        }
        Ok(Duration::MAX)
    }

    async fn wake(&mut self) {
        self.marked.changed().await;
    }
}

/// Plans a change of a quota, and returns whether the quota existed. Setting a quota again counts its keys again, which
/// repairs wrong counters; the old count applies meanwhile.
fn plan_set(session: &mut StoreSession, prefix: &str, limits: Option<wire::QuotaLimits>) -> Result<bool, Failure> {
    let rules = KeyRules::read(&State(session))?;
    let (own, others): (Vec<_>, Vec<_>) =
        State(session.view()).quotas()?.into_iter().partition(|quota| quota.prefix == prefix);
    if limits.is_some() {
        if others.len() >= QUOTAS_LIMIT {
            let why = format!("the limit of {QUOTAS_LIMIT} quotas is reached; remove one first");
            return Err(Refusal::GroupRefused { why }.into());
        }
        let counted = own.iter().any(|quota| quota.counted).then(|| State(session.view()).recorded_usage(prefix));
        put_quota(session, prefix, limits, counted.transpose()?);
        session.put(keys::uncounted_quota(prefix), Bytes::new());
    } else if own.is_empty() {
        return Ok(false);
    } else {
        let records = [keys::quota(prefix), keys::uncounted_quota(prefix)];
        records.into_iter().chain(keys::quota_counters(prefix)).for_each(|key| session.delete(key));
    }
    let prefixes = others.iter().map(|quota| quota.prefix.as_str()).chain(limits.map(|_| prefix));
    let lengths: BTreeSet<u32> =
        prefixes.map(|prefix| u32::try_from(prefix.len()).expect("a prefix is as short as a key")).collect();
    KeyRules { quota_lengths: lengths.into_iter().collect(), ..rules }.write(session);
    Ok(!own.is_empty())
}

/// Counts the keys of the first quota that is marked for it.
fn next_count(state: &State<'_>) -> Result<Option<Count>, StateError> {
    for quota in state.quotas()? {
        if let version @ Some(_) = state.version(&keys::uncounted_quota(&quota.prefix))? {
            let correction = state.actual_usage(&quota.prefix)?.minus(state.recorded_usage(&quota.prefix)?);
            return Ok(Some(Count { quota, version, correction }));
        }
    }
    Ok(None)
}

fn plan_correction(session: &mut StoreSession, count: &Count) -> Result<(), StateError> {
    let (prefix, marker) = (&count.quota.prefix, keys::uncounted_quota(&count.quota.prefix));
    if State(session).version(&marker)? != count.version {
        return Ok(());
    }
    session.delete(marker);
    let usage = State(session.view()).recorded_usage(prefix)?.plus(count.correction);
    put_quota(session, prefix, count.quota.limits, Some(usage));
    add_usage(session, &wire::Quota { limits: None, ..count.quota.clone() }, count.correction);
    KeyRules::read(&State(session))?.write(session);
    Ok(())
}
