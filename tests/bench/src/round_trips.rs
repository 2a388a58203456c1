//! The benchmark of the round trips that programs wait for. A mount reaches the cluster through a proxy that delays all
//! data. Each row runs with two delays, so that the time of the work itself cancels out.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cairn_tests::private_network::in_private_network;
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, Mount};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The shorter delay in each direction, and the time that the longer delay adds to a round trip.
const SHORT_DELAY: Duration = Duration::from_millis(1);
const ADDED_ROUND_TRIP: Duration = Duration::from_millis(20);
/// Limits of the data in flight in one direction of a connection.
const PIECE_BYTES: usize = 256 << 10;
const QUEUE_PIECES: usize = 256;
const DEADLINE: Duration = Duration::from_mins(5);
const MOUNT_OPTIONS: [&str; 2] = ["-o", "directories"];
/// Number of files in each row.
const FILES: u32 = 30;

/// Creates a local tree with files of 1 and 20 KiB in three directories, and the files that the rows read.
const PREPARE: &str = r#"
    for n in $(seq $FILES); do
        mkdir -p "$LOCAL/tree/$((n % 3))"
        head -c $((1 + n % 2 * 19))K /dev/urandom > "$LOCAL/tree/$((n % 3))/$n"
        for size in 100K 2M; do head -c $size /dev/urandom > $size-$n; done
    done
    tar cf "$LOCAL/tree.tar" -C "$LOCAL" tree
    cp -r "$LOCAL/tree" repository
    cd repository
    sleep 1 # Git reads the files that are as new as its index.
    git init -q --template=
    git add .
    git -c user.name=bench -c user.email=bench@example.com commit -qm tree"#;

/// The title and the script of each row.
const ROWS: [(&str, &str); 7] = [
    ("`tar x`", r#"mkdir $$; tar xf "$LOCAL/tree.tar" -C $$"#),
    ("`cp -r`", r#"cp -r "$LOCAL/tree" $$"#),
    ("`rsync -a`", r#"rsync -a "$LOCAL/tree/" $$"#),
    ("cold read of 100 KiB", "cat $(seq -f 100K-%g $FILES) > /dev/null"),
    ("cold read of 2 MiB", "cat $(seq -f 2M-%g $FILES) > /dev/null"),
    ("`git status`, cold", "git -C repository status"),
    ("`git status` again", "git -C repository status"),
];

/// Measures the round trips per file, and returns a Markdown table. Needs root, `git` and `rsync`.
pub fn measure_round_trips() -> io::Result<String> {
    let (cluster, runtime) = (DevCluster::start(ClusterOptions::default()), Runtime::new()?);
    let local = cluster.scratch_dir("local");
    time_script(PREPARE, &cluster.mount_with("direct", &MOUNT_OPTIONS), &local);
    let time_rows = |delay: Duration| {
        delayed_mount(&cluster, &runtime, delay)
            .map(|mount| ROWS.map(|(_, script)| time_script(script, &mount, &local)))
    };
    let (near, far) = (time_rows(SHORT_DELAY)?, time_rows(SHORT_DELAY + ADDED_ROUND_TRIP / 2)?);
    let mut lines = vec!["| work | round trips per file |\n|---|---:|".to_owned()];
    for (row, (title, _)) in ROWS.iter().enumerate() {
        let trips = far[row].saturating_sub(near[row]).div_duration_f64(ADDED_ROUND_TRIP * FILES);
        lines.push(format!("| {title} | {trips:.1} |"));
    }
    Ok(lines.join("\n"))
}

fn time_script(script: &str, mount: &Mount, local: &Path) -> Duration {
    let (mut command, start) = (Command::new("sh"), Instant::now());
    command.args(["-ec", script]).current_dir(mount.path()).env("LOCAL", local).env("FILES", FILES.to_string());
    CommandOutput::run(&mut command, DEADLINE).expect_success();
    start.elapsed()
}

/// Starts a mount in a private network, where proxies listen on the daemons' addresses. The threads of `runtime` are
/// outside that network, so they reach the daemons.
fn delayed_mount(cluster: &DevCluster, runtime: &Runtime, delay: Duration) -> io::Result<Mount> {
    let names = [cluster.master_names(), cluster.node_names()].concat();
    let addresses: Vec<String> = names.iter().map(|name| cluster.address(name)).collect();
    let start = || -> io::Result<Mount> {
        for address in &addresses {
            runtime.spawn(proxy(runtime.block_on(TcpListener::bind(address.as_str()))?, delay));
        }
        Ok(cluster.mount_with(&format!("delayed-{}", delay.as_millis()), &MOUNT_OPTIONS))
    };
    let mut mount = Err(io::Error::other("cannot create a network namespace; run as root"));
    in_private_network(|| mount = start());
    mount
}

/// Connects each client to the daemon with the listener's address. An error closes the socket, which the mount reports.
async fn proxy(listener: TcpListener, delay: Duration) -> io::Result<()> {
    loop {
        let (client, _) = listener.accept().await?;
        let address = listener.local_addr()?;
        let daemon = TcpStream::connect(address).await?;
        client.set_nodelay(true)?;
        daemon.set_nodelay(true)?;
        let ((from_client, to_client), (from_daemon, to_daemon)) = (client.into_split(), daemon.into_split());
        tokio::spawn(forward(from_client, to_daemon, delay));
        tokio::spawn(forward(from_daemon, to_client, delay));
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) -> io::Result<()> {
    let (queue, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(QUEUE_PIECES);
    tokio::spawn(async move {
        let mut buffer = vec![0; PIECE_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            if queue.send((Instant::now() + delay, buffer[..length].to_vec())).await.is_err() {
                break;
            }
        }
    });
    while let Some((due, piece)) = in_flight.recv().await {
        sleep_until(due).await;
        to.write_all(&piece).await?;
    }
    Ok(())
}
