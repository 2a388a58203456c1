//! Goal: clients and daemons connect despite slow name resolution, TCP and TLS, and still skip a dead master.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cairn_fs::client::{Client, ClientOptions, Precondition};
use cairn_proto::records::{Attributes, Key};
use cairn_proto::security::{Credentials, Protection};
use cairn_proto::transport::{ByteStream, Connector, Dialling, TcpConnector, lazy_channel};
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::slow_resolver::with_slow_resolver;
use cairn_tests::{ClusterOptions, DevCluster, workload};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio::runtime::Runtime;
use tokio::time::sleep;
use tonic::transport::{Channel, Endpoint};

const ROUND_TRIP: Duration = Duration::from_millis(260);
const RESOLVER_DELAY: Duration = Duration::from_millis(600);
const BUFFER_BYTES: usize = 256 << 10;
/// More than the masters store inline.
const FILE_BYTES: usize = 100_000;
/// Address for which [`DistantConnector`] never completes a connection. Nothing is sent to it.
const DEAD_HOST: &str = "127.0.0.1:1";

/// A connector that simulates a round-trip time of [`ROUND_TRIP`].
#[derive(Debug, Clone)]
struct DistantConnector;

impl Connector for DistantConnector {
    fn connect(&self, endpoint: &Endpoint) -> Channel {
        lazy_channel(self.clone(), endpoint)
    }

    fn dial(&self, address: &str) -> Dialling {
        if address == DEAD_HOST {
            return Box::pin(std::future::pending());
        }
        let dialling = TcpConnector.dial(address);
        Box::pin(async move {
            sleep(ROUND_TRIP).await;
            let (from_server, to_server) = split(dialling.await?);
            let (stream, link) = duplex(BUFFER_BYTES);
            let (from_client, to_client) = split(link);
            tokio::spawn(async { tokio::try_join!(forward(from_client, to_server), forward(from_server, to_client)) });
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(BUFFER_BYTES);
    while from.read_buf(&mut bytes).await? > 0 {
        sleep(ROUND_TRIP / 2).await;
        to.write_all(&bytes).await?;
        bytes.clear();
    }
    to.shutdown().await
}

#[test]
#[ignore = "extends cluster_starts_and_serves_with_a_slow_resolver"]
fn tls_client_works_with_high_latency_and_dead_master() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3).secure());
    let credentials = Credentials::read(&cluster.credentials("administrator")).unwrap();
    let options = ClientOptions {
        connector: Arc::new(DistantConnector),
        protection: Some(Protection::new(&credentials, false).unwrap()),
        ..ClientOptions::new([vec![DEAD_HOST.to_owned()], cluster.addresses()].concat(), "test")
    };
    let (key, bytes) = (Key::try_from("file").unwrap(), workload::random_bytes(1, FILE_BYTES));
    Runtime::new().unwrap().block_on(async {
        // This call tries each master only once.
        Client::open(options.clone()).await.unwrap().leader().await.unwrap();
        let client = Client::connect(options).await.unwrap();
        let mut writer = client.writer(key.clone(), Precondition::None, None);
        writer.write(&bytes).await.unwrap();
        writer.commit(Attributes::default()).await.unwrap();
        let found = client.look_up(&key).await.unwrap().unwrap();
        assert!(client.reader(Arc::new(found)).read(0, FILE_BYTES).await.unwrap() == bytes, "the copy differs");
        client.close().await;
    });
}

#[test]
fn cluster_starts_and_serves_with_a_slow_resolver() {
    with_slow_resolver(RESOLVER_DELAY, || {
        let addresses = |host: &str| (1..=3).map(|id| (id, format!("{host}:{}", 7000 + id))).collect::<Vec<_>>();
        let members = addresses("masters.cairn.test");
        let mut cluster = BareCluster::with_members(members, &addresses("127.0.0.1"), "1+0", DaemonMode::Cairn);
        cluster.add_node("node-1", DaemonMode::Cairn);
        cluster.configure("node-1", "listen", "127.0.0.1:7100");
        cluster.configure("node-1", "advertise", "node.cairn.test:7100");
        cluster.start_all();
        let cairn = |arguments: &[&str]| cluster.run(arguments).expect_success();
        cairn(&["ready", "--wait"]);
        let file = workload::random_file(cluster.root(), "file", FILE_BYTES as u64, 1);
        cairn(&["put", file.path.to_str().unwrap(), "file"]);
        assert!(workload::checksum(&cairn(&["cat", "file"]).stdout) == file.sum, "the copy differs");
    });
}
