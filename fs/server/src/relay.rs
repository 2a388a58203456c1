//! Forwards one client connection to a master. TLS stays end to end.

use std::io;
use std::time::Duration;

use cairn_proto::transport::{LocalAdmission, RESPONSE_TIMEOUT, round_trips};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncWriteExt, copy};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::timeout;

/// Time after which the next master is tried beside those that have not responded.
const NEXT_TARGET_DELAY: Duration = Duration::from_secs(1);
/// Timeout for a master's first byte. A client needs time to try again within its limit of 10 s.
const FIRST_BYTE_TIMEOUT: Duration = round_trips(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum RelayError {
    #[error("no master accepts connections")]
    NoMaster,
    #[error("the master at {0} accepted a connection but does not respond")]
    Silent(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Copies bytes between `client` and the first target that accepts a connection. The masters' `admission` applies
/// here, because they see the server as their client.
pub(crate) async fn relay(
    mut client: TcpStream,
    targets: Vec<String>,
    admission: Option<LocalAdmission>,
) -> Result<(), RelayError> {
    if let Some(admission) = admission {
        let Some(admitted) = admission.admit_forwarded(client).await? else { return Ok(()) };
        client = admitted;
    }
    let connect = |target: String| async move { Some((TcpStream::connect(&target).await.ok()?, target)) };
    let (master, target) = first_success(targets.into_iter().map(connect)).await.ok_or(RelayError::NoMaster)?;
    exchange(client, master, target).await
}

/// Starts `attempts` in order, each once another has failed or is late, and returns the first result.
async fn first_success<T>(attempts: impl Iterator<Item = impl Future<Output = Option<T>>>) -> Option<T> {
    let mut running = FuturesUnordered::new();
    for attempt in attempts {
        running.push(timeout(RESPONSE_TIMEOUT, attempt));
        if let Ok(Some(Ok(Some(result)))) = timeout(NEXT_TARGET_DELAY, running.next()).await {
            return Some(result);
        }
    }
    while let Some(ended) = running.next().await {
        if let Ok(Some(result)) = ended {
            return Some(result);
        }
    }
    None
}

async fn exchange(mut client: TcpStream, mut master: TcpStream, address: String) -> Result<(), RelayError> {
    client.set_nodelay(true)?;
    master.set_nodelay(true)?;
    // A master owes no response to a client that has sent nothing. It closes such a connection after a while.
    let (mut request, mut response) = ([0], [0]);
    tokio::select! {
        peeked = client.peek(&mut request) => peeked?,
        peeked = master.peek(&mut response) => peeked?,
    };
    let ((from_client, to_client), (mut from_master, to_master)) = (client.split(), master.split());
    let responses = async {
        timeout(FIRST_BYTE_TIMEOUT, from_master.peek(&mut response))
            .await
            .map_err(|_| RelayError::Silent(address))??;
        copy_and_close(from_master, to_client).await
    };
    tokio::try_join!(copy_and_close(from_client, to_master), responses).map(drop)
}

async fn copy_and_close(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> Result<(), RelayError> {
    copy(&mut from, &mut to).await?;
    Ok(to.shutdown().await?)
}

#[tokio::test(start_paused = true)]
async fn distant_master_is_reached_and_a_silent_one_is_passed_over() {
    let attempt = async |delay| {
        tokio::time::sleep(delay).await;
        Some(delay)
    };
    let (distant, silent) = (round_trips(1), Duration::from_hours(1));
    assert_eq!(first_success([distant, distant].map(attempt).into_iter()).await, Some(distant));
    assert_eq!(first_success([silent, Duration::ZERO].map(attempt).into_iter()).await, Some(Duration::ZERO));
    assert_eq!(first_success([silent].map(attempt).into_iter()).await, None);
}
