//! Receives the servers' reports, and adds the plan to the status.

use std::time::Duration;

use cairn_proto::wire::{
    ClusterPlan, DiskTolerance, GetStatusResponse, HostFault, MasterStep, MasterStepKind, NodeState, ReportHostRequest,
    Tolerance,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::backup_places::holders;
use super::disk_tolerance::{disk_tolerance, pool_disk_tolerance};
use super::host_reports::HostReports;
use super::master_steps::{Step, next_step};
use super::server_disks::ServerDisk;
use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::state::failure::{Failure, StateError};
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// Time for which a new master waits for disks that are still starting, and may be a better place.
pub(super) const REGISTRATION_GRACE: Duration = Duration::from_secs(10);
/// Time in which a failed disk may return and keep its master.
pub(super) const FAILURE_GRACE: Duration = Duration::from_mins(1);

#[derive(Clone, PartialEq, prost::Message)]
struct FaultsRecord {
    #[prost(message, repeated, tag = "1")]
    faults: Vec<HostFault>,
}

impl FaultsRecord {
    fn read(state: State<'_>) -> Result<Self, StateError> {
        Ok(state.message::<Self>(keys::HOST_FAULTS)?.map_or_default(|found| found.record))
    }
}

/// The planner of one election. A new one starts its waiting times again.
pub(crate) struct Planner {
    context: Context,
    reports: Mutex<HostReports>,
    /// The next change of the masters, and the time since which it has been the next.
    pending: Mutex<Option<(Step, Instant)>>,
}

impl Planner {
    /// Starts with the faults that the previous master has recorded.
    pub(crate) fn load(context: Context) -> Result<Self, Failure> {
        let FaultsRecord { faults } = FaultsRecord::read(State(context.ledger.view()?.as_ref()))?;
        let reports = Mutex::new(HostReports::inheriting(faults, context.clock.now()));
        Ok(Self { context, reports, pending: Mutex::default() })
    }

    /// Records the report of a server. Its disks and faults are durable when this returns.
    pub(crate) async fn report(&self, report: ReportHostRequest) -> Result<(), Failure> {
        self.reports().record(&report, self.context.clock.now())?;
        self.context.nodes.record_disks(&report.host, &report.disks).await?;
        let plan = |session: &mut StoreSession| {
            let record = FaultsRecord { faults: self.reports().faults() };
            if FaultsRecord::read(State(session))? != record {
                session.put(keys::HOST_FAULTS, encode(&record));
            }
            Ok(())
        };
        self.context.ledger.transact(plan).await.map(drop)
    }

    /// Locks and returns the reports that have not expired.
    pub(super) fn reports(&self) -> MutexGuard<'_, HostReports> {
        let mut reports = self.reports.lock();
        reports.expire(self.context.clock.now());
        reports
    }

    /// Returns true if the server of `host` has had the time to report, and has no current report.
    pub(crate) fn is_silent(&self, host: &str) -> bool {
        self.reports().is_silent(host, self.context.clock.now())
    }

    /// Adds the servers' faults and the plan for this `status`, so that the plan is never older than the rest.
    pub(crate) fn add_to(&self, status: &mut GetStatusResponse) {
        for index in 0..status.pools.len() {
            status.pools[index].tolerance = pool_disk_tolerance(status, &status.pools[index]);
        }
        let restate = |tolerance: &Tolerance| {
            let all = disk_tolerance(status, tolerance);
            // Writes continue as long as the default pool accepts them.
            let default = status.pools.first().and_then(|pool| pool.tolerance.as_ref());
            DiskTolerance { stops_writes: default.map_or(all.stops_writes, |it| it.stops_writes), ..all }
        };
        let plan = ClusterPlan {
            step: self.master_step(status),
            backup_nodes: holders(status).into_iter().map(str::to_owned).collect(),
            tolerance: status.tolerance.as_ref().map(restate),
        };
        status.plan = Some(plan);
        status.host_faults = self.reports().faults();
    }

    fn master_step(&self, status: &GetStatusResponse) -> Option<MasterStep> {
        let (step, now) = (next_step(status), self.context.clock.now());
        let waited = {
            let mut pending = self.pending.lock();
            pending.take_if(|(earlier, _)| step.as_ref() != Some(earlier));
            now - pending.get_or_insert((step.clone()?, now)).1
        };
        let (kind, node, master, is_due) = match step? {
            Step::Add(node) => (MasterStepKind::Add, node, 0, waited >= REGISTRATION_GRACE || self.knows_all(status)),
            Step::Remove(id) => (MasterStepKind::Remove, String::new(), id, true),
            Step::RemoveFailed(id) => (MasterStepKind::RemoveFailed, String::new(), id, waited >= FAILURE_GRACE),
        };
        Some(MasterStep { kind: kind.into(), node, master, is_due })
    }

    /// Returns true if no better place for a master is about to appear.
    fn knows_all(&self, status: &GetStatusResponse) -> bool {
        let disks = ServerDisk::all(status);
        // After a change of addresses, a master and its node are renamed separately.
        disks.iter().all(|disk| disk.node.state() != NodeState::Suspect)
            && status.masters.iter().all(|master| disks.iter().any(|disk| disk.holds(master)))
            && self.reports().are_all_registered(&disks)
    }
}
