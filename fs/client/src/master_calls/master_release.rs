//! Refuses masters of an unsupported release, which would ignore parts of a request.

use std::sync::atomic::{AtomicBool, Ordering};

use cairn_proto::transport::{DirectChannel, responder_version};
use cairn_proto::wire::ListQueuesRequest;
use cairn_proto::wire::queues_client::QueuesClient;
use cairn_proto::{Refusal, check_release, older_release};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

/// Whether a master has proved to run a supported release. One suffices, because masters check each other.
#[derive(Debug, Default)]
pub(super) struct MasterRelease(AtomicBool);

impl MasterRelease {
    pub(super) fn is_known(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Fails unless the master at `address`, which has sent a response with `headers`, runs a supported release.
    pub(super) async fn check(
        &self,
        address: &str,
        channel: DirectChannel,
        headers: &MetadataMap,
    ) -> Result<(), Status> {
        let master = format!("the master at {address}");
        if let Some(version) = responder_version(headers.as_ref()) {
            check_release(&master, version)?;
        } else if let Err(status) = QueuesClient::new(channel).list_queues(ListQueuesRequest::default()).await {
            // Release 0.7.0 names no version, but is the first that has queues.
            if status.code() == Code::Unimplemented {
                return Err(older_release(&master, "").into());
            }
            // A refusal proves that the call exists. After a lost connection, the next response is checked again.
            if Refusal::from_status(&status).is_none() {
                return Ok(());
            }
        }
        self.0.store(true, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use cairn_proto::transport::{DirectChannel, Liveness, Services, TcpConnector, serve, tcp_incoming};
    use tokio::net::TcpListener;
    use tokio_util::sync::CancellationToken;
    use tonic::metadata::MetadataMap;

    use super::MasterRelease;

    #[tokio::test]
    async fn master_without_a_version_or_queues_is_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(serve(Services::default(), 1, tcp_incoming(listener), CancellationToken::new(), Duration::ZERO));
        let channel = DirectChannel::new(Arc::new(TcpConnector), &address, Liveness::STANDARD).unwrap();
        let (release, mut headers) = (MasterRelease::default(), MetadataMap::new());

        let refused = release.check(&address, channel.clone(), &headers).await.unwrap_err();
        assert!(refused.message().starts_with(&format!("the master at {address} runs an earlier release")));
        assert!(!release.is_known());

        headers.insert("server", "cairn/0.8.0".parse().unwrap());
        release.check(&address, channel, &headers).await.unwrap();
        assert!(release.is_known());
    }
}
