use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use cairn_master::Master;
use cairn_proto::transport::{self, Liveness, TcpConnector};
use cairn_proto::wire;
use cairn_proto::wire::node_admin_client::NodeAdminClient;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use super::{CountingConnector, HeartbeatsError};

/// The same stream limit as in a production master.
const STREAMS_PER_CONNECTION: u32 = 1024;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);
/// Interval between readiness checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A single-member master group that runs on one thread of this process.
#[derive(Debug)]
pub(super) struct MeasuredMaster {
    address: String,
    stop: CancellationToken,
    thread: JoinHandle<Result<(), HeartbeatsError>>,
    _directory: TempDir,
}

impl MeasuredMaster {
    /// Starts a master and waits until it is elected and serving. Its data is in a temporary directory under `parent`.
    pub(super) fn start(connector: &CountingConnector, parent: &Path) -> Result<Self, HeartbeatsError> {
        std::fs::create_dir_all(parent)?;
        let directory = tempfile::Builder::new().prefix("master-").tempdir_in(parent)?;
        let stop = CancellationToken::new();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let address = listener.local_addr()?.to_string();
        let config = config(&directory, &address)?;
        let (connector, until) = (Arc::new(connector.clone()), stop.clone().cancelled_owned());
        let running = async move {
            let master = Master::open(&config, connector).await.map_err(failed)?;
            let serve = |routes, stop| async {
                let incoming = transport::tcp_incoming(listener);
                transport::serve(routes, STREAMS_PER_CONNECTION, incoming, stop, DRAIN_TIMEOUT).await;
                Ok(())
            };
            master.run(serve, until).await.map_err(failed)
        };
        let thread = std::thread::Builder::new().name("master".to_owned()).spawn(move || runtime.block_on(running))?;
        let master = Self { address, stop, thread, _directory: directory };
        master.wait_until_ready()?;
        Ok(master)
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn stop(self) -> Result<(), HeartbeatsError> {
        self.stop.cancel();
        self.thread.join().map_err(|_| HeartbeatsError::Master("its thread panicked".to_owned()))?
    }

    fn wait_until_ready(&self) -> Result<(), HeartbeatsError> {
        new_runtime()?.block_on(async {
            let channel = transport::channel(&TcpConnector, &self.address, Liveness::STANDARD);
            let mut admin = NodeAdminClient::new(channel.map_err(|error| HeartbeatsError::Master(error.to_string()))?);
            loop {
                if admin.list_nodes(wire::ListNodesRequest {}).await.is_ok() {
                    return Ok(());
                }
                if self.thread.is_finished() {
                    return Err(HeartbeatsError::Master("it exited before it was ready".to_owned()));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }
}

fn new_runtime() -> Result<Runtime, HeartbeatsError> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

fn config(directory: &TempDir, address: &str) -> Result<cairn_master::Config, HeartbeatsError> {
    let text = format!(
        "id = 1\nname = \"master-1\"\nlisten = \"{address}\"\ndir = \"{}\"\n\
         timing.repair_grace = \"0s\"\n[[members]]\nid = 1\nname = \"master-1\"\naddress = \"{address}\"\n",
        directory.path().join("master").display()
    );
    toml::from_str(&text).map_err(failed)
}

fn failed(error: impl std::fmt::Display) -> HeartbeatsError {
    HeartbeatsError::Master(error.to_string())
}
