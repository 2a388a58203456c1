use cairn_proto::wire;
use cairn_proto::wire::backups_server::Backups;
use tokio::time::Instant;
use tonic::{Request, Response, async_trait};

use super::{LeaderService, RpcResult};

/// The gRPC service that receives the servers' reports about their backups.
#[async_trait]
impl Backups for LeaderService {
    async fn report_backups(
        &self,
        request: Request<wire::ReportBackupsRequest>,
    ) -> RpcResult<wire::ReportBackupsResponse> {
        let leadership = self.gate.leadership();
        leadership.leader()?;
        leadership.backup_reports.record(request.into_inner().backups.unwrap_or_default(), Instant::now())?;
        Ok(Response::new(wire::ReportBackupsResponse {}))
    }
}
