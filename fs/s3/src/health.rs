//! MinIO's health probes, which `mc ready` and existing container health checks send to the S3 port.

use std::time::Duration;

use cairn_client::{Client, ClientError};
use cairn_proto::ids::AccessKeyId;
use cairn_proto::records::checked_layout;
use cairn_proto::wire::{NodeState, StatusScope};
use http::header::AUTHORIZATION;
use http::{Method, Response};
use s3s::{Body, S3Result, s3_error};
use tokio::time::timeout;

use crate::request::Head;

pub(super) const OPERATION: &str = "HealthProbe";
/// Maximum time that a probe waits for the masters.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    Live,
    Ready,
    Reads,
    Writes,
}

impl Probe {
    /// Recognizes a probe. A signed request addresses an object in the bucket `minio` instead.
    pub(super) fn of(head: &Head) -> Option<Self> {
        let probe = match head.uri.path().strip_prefix("/minio/health/")? {
            "live" => Self::Live,
            "ready" => Self::Ready,
            "cluster/read" => Self::Reads,
            "cluster" => Self::Writes,
            _ => return None,
        };
        let is_signed = head.headers.contains_key(AUTHORIZATION)
            || head.parameters.iter().any(|(name, _)| name.ends_with("Signature"));
        (!is_signed && [Method::GET, Method::HEAD].contains(&head.method)).then_some(probe)
    }

    pub(super) async fn respond(self, client: &Client, head: &Head) -> S3Result<Response<Body>> {
        // Status 200 would promise that a host can be stopped safely.
        if head.parameters.get("maintenance") == Some("true") {
            return Err(s3_error!(
                NotImplemented,
                "the maintenance probe is not supported; use cairn ready --redundant"
            ));
        }
        match timeout(PROBE_TIMEOUT, self.passes(client)).await {
            Ok(Ok(true)) => Ok(Response::new(Body::empty())),
            // The sender is not authenticated, so it does not get the cause.
            _ => Err(s3_error!(ServiceUnavailable, "the cluster is not ready; run cairn ready for the cause")),
        }
    }

    /// A full cluster passes, because a load balancer would otherwise block the deletions that free space.
    async fn passes(self, client: &Client) -> Result<bool, ClientError> {
        match self {
            Self::Live => Ok(true),
            Self::Ready => client.s3_secret(AccessKeyId::generate()).await.map(|_| true),
            Self::Reads | Self::Writes => {
                let status = client.status_for(StatusScope::Health).await?;
                let count =
                    |states: &[NodeState]| status.nodes.iter().filter(|node| states.contains(&node.state())).count();
                let Ok(layout) = checked_layout(&status.default_layout.unwrap_or_default()) else { return Ok(false) };
                Ok(if self == Self::Reads {
                    count(&[NodeState::Active, NodeState::ReadOnly, NodeState::Draining]) >= layout.data()
                } else {
                    status.older_state.is_none() && count(&[NodeState::Active]) >= layout.chunks() - layout.most_holes()
                })
            }
        }
    }
}
