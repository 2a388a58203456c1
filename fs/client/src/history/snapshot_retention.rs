//! Locks and schedules of snapshots. All these calls need an administrator.

use cairn_proto::wire;
use cairn_proto::wire::history_client::HistoryClient;

use crate::client::Client;
use crate::error::ClientError;

impl Client {
    /// Locks a snapshot, or creates a locked one. Returns the end of the lock in milliseconds since 1970, or `None` if
    /// the snapshot to lock is missing or the one to create exists.
    #[doc(hidden)]
    pub async fn lock_snapshot(&self, request: wire::LockSnapshotRequest) -> Result<Option<u64>, ClientError> {
        let with_id = |id| wire::LockSnapshotRequest { request: Some(id), ..request.clone() };
        let response = self.connection.mutate("lock the snapshot", HistoryClient::LOCK_SNAPSHOT, with_id).await?;
        self.connection.open_segments.observe_index(response.applied_index);
        Ok(response.locked_until_ms)
    }

    /// Sets the schedule `name`, or removes it. Returns whether it existed.
    #[doc(hidden)]
    pub async fn set_snapshot_schedule(
        &self,
        name: &str,
        schedule: Option<&wire::SnapshotSchedule>,
    ) -> Result<bool, ClientError> {
        let request = |id| wire::SetSnapshotScheduleRequest {
            request: Some(id),
            name: name.to_owned(),
            schedule: schedule.cloned(),
        };
        let response =
            self.connection.mutate("change the schedule", HistoryClient::SET_SNAPSHOT_SCHEDULE, request).await?;
        self.connection.open_segments.observe_index(response.applied_index);
        Ok(response.existed)
    }

    /// Lists the schedules, in order of their names.
    #[doc(hidden)]
    pub async fn snapshot_schedules(&self) -> Result<Vec<wire::ListedSnapshotSchedule>, ClientError> {
        let request = wire::ListSnapshotSchedulesRequest { min_applied_index: self.observed_index() };
        let method = HistoryClient::LIST_SNAPSHOT_SCHEDULES;
        Ok(self.connection.overview("list the schedules", method, request).await?.schedules)
    }
}
