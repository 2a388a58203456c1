//! Forwards one client connection to a master. TLS stays end to end.

use std::io;
use std::time::Duration;

use cairn_proto::transport::LocalAdmission;
use tokio::io::{AsyncWriteExt, copy};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::timeout;

/// Timeout for connecting to one master. A client gives up after twice as long.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for a master's first byte. A client needs time to try again within its limit of 10 s.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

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
    for target in targets {
        if let Ok(Ok(master)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(&target)).await {
            return exchange(client, master, target).await;
        }
    }
    Err(RelayError::NoMaster)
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
        timeout(RESPONSE_TIMEOUT, from_master.peek(&mut response)).await.map_err(|_| RelayError::Silent(address))??;
        copy_and_close(from_master, to_client).await
    };
    tokio::try_join!(copy_and_close(from_client, to_master), responses).map(drop)
}

async fn copy_and_close(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> Result<(), RelayError> {
    copy(&mut from, &mut to).await?;
    Ok(to.shutdown().await?)
}
