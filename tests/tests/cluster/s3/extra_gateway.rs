//! A gateway beside the one that `cairn dev` runs.

use std::fs;
use std::net::SocketAddr;

use cairn_proto::transport::ReservedAddress;
use cairn_tests::{COMMAND_DEADLINE, DevCluster, ForegroundDaemon, http, wait};

/// A `cairn s3` process, which is killed on drop.
pub(crate) struct ExtraGateway {
    _daemon: ForegroundDaemon,
    listen: ReservedAddress,
    _monitoring: ReservedAddress,
}

impl ExtraGateway {
    /// Starts a gateway with the additional configuration lines `settings`, and waits until it is ready.
    pub(crate) fn start(cluster: &DevCluster, name: &str, settings: &str) -> Self {
        let [listen, monitoring] = [(); 2].map(|()| ReservedAddress::on_loopback().unwrap());
        let health = monitoring.address().to_string();
        let mut lines = vec![
            format!("listen = '{}'", listen.address()),
            format!("http = '{health}'"),
            format!("masters = {:?}", cluster.addresses()),
            settings.to_owned(),
        ];
        let administrator = cluster.credentials("administrator");
        if administrator.exists() {
            lines.push(format!("access_key = '{}'", administrator.display()));
        }
        let config = cluster.scratch_dir("gateways").join(format!("{name}.toml"));
        fs::write(&config, lines.join("\n")).unwrap();

        let log = cluster.scratch_dir("test-logs").join(format!("{name}.log"));
        let mut daemon = ForegroundDaemon::start(&["s3", "--config", config.to_str().unwrap()], &log);
        wait::until_true("the gateway is ready", COMMAND_DEADLINE, || {
            assert!(daemon.exit_status().is_none(), "the gateway exited:\n{}", daemon.read_log());
            http::get(&health, "/readyz").is_some_and(|response| response.status == 200)
        });
        Self { _daemon: daemon, listen, _monitoring: monitoring }
    }

    /// Returns the address for S3 requests.
    pub(crate) fn address(&self) -> SocketAddr {
        self.listen.address()
    }
}
