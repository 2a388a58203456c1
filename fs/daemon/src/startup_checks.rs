//! Startup checks that a daemon runs before it opens its data. `cairn config check` runs the same checks.
//!
//! The checks are read-only and pass while the daemon is running, so they cannot detect a busy port or damaged data.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use cairn_report::Failure;

use crate::http_address::{HttpError, http_addresses};

/// Fails if a master cannot start with `config` on this host.
pub async fn master(config: &cairn_master::Config) -> Result<(), Failure> {
    use cairn_master::RunError;

    let failed = |error: RunError| Failure::other(error);
    check_master_plaintext(config).map_err(Failure::other)?;
    config.check().map_err(|error| failed(error.into()))?;
    config.protection().map_err(|error| failed(error.into()))?;
    let listen = config.listen_address().map_err(|error| failed(error.into()))?;
    check_local(&[listen]).map_err(|error| failed(RunError::Listen { listen: config.listen.clone(), error }))?;
    check_http(config.http.as_deref(), config.public_http || config.insecure, listen).await?;
    check_directory(&config.dir)
}

/// Fails if a node cannot start with `config` on this host.
pub async fn node(config: &cairn_node::Config) -> Result<(), Failure> {
    use cairn_node::RunError;

    let failed = |error: RunError| Failure::other(error);
    check_node_plaintext(config).map_err(Failure::other)?;
    config.check().map_err(|error| failed(error.into()))?;
    config.protection().map_err(|error| failed(error.into()))?;
    check_local(&[config.listen]).map_err(|source| failed(RunError::Listen { address: config.listen, source }))?;
    check_http(config.http.as_deref(), config.public_http || config.insecure, config.listen).await?;
    config.advertise.as_deref().map_or(Ok(()), check_advertised)?;
    check_directory(&config.dir)?;
    let mut devices = config.devices.iter().filter(|device| !config.without_devices.contains(&device.name));
    devices.try_for_each(|device| check_directory(&device.dir))
}

/// Fails if an S3 gateway cannot start with `config` on this host.
#[cfg(feature = "s3")]
pub async fn gateway(config: &cairn_s3::GatewayConfig) -> Result<(), Failure> {
    use cairn_s3::GatewayError;

    use crate::failures::gateway_failure;

    config.check().map_err(Failure::usage)?;
    config.check_files().map_err(gateway_failure)?;
    check_local(&[config.listen])
        .map_err(|source| gateway_failure(GatewayError::Listen { address: config.listen, source }))?;
    Ok(check_http(config.http.as_deref(), config.public_http || config.insecure, config.listen).await?)
}

/// Fails if `plaintext` exposes a master that has credentials. The master's own check would advise creating them.
pub fn check_master_plaintext(config: &cairn_master::Config) -> Result<(), String> {
    let is_exposed = matches!(config.listen_address(), Err(cairn_master::InvalidConfig::NotLoopback { .. }));
    if is_exposed && config.credentials.is_some() { Err(plaintext_refusal(&config.listen)) } else { Ok(()) }
}

/// Like [`check_master_plaintext`], for a node.
pub fn check_node_plaintext(config: &cairn_node::Config) -> Result<(), String> {
    let is_exposed = matches!(config.check(), Err(cairn_node::InvalidConfig::NotLoopback(_)));
    if is_exposed && config.credentials.is_some() { Err(plaintext_refusal(config.listen)) } else { Ok(()) }
}

fn plaintext_refusal(listen: impl std::fmt::Display) -> String {
    format!(
        "{listen} is reachable from other machines, and plaintext = true admits peers without credentials; remove \
         plaintext, or set insecure = true (--insecure) until the migration to TLS is complete"
    )
}

async fn check_http(http: Option<&str>, is_public: bool, listen: SocketAddr) -> Result<(), HttpError> {
    let Some(http) = http else { return Ok(()) };
    let failed = |source| HttpError::Listen { http: http.to_owned(), source };
    let addresses = http_addresses(http, is_public).await?;
    if addresses.iter().all(|address| collides(*address, listen)) {
        return Err(failed(io::Error::other("http and listen use the same port; choose another port for http")));
    }
    check_local(&addresses).map_err(failed)
}

fn collides(one: SocketAddr, other: SocketAddr) -> bool {
    let has_wildcard = one.is_ipv4() == other.is_ipv4() && (one.ip().is_unspecified() || other.ip().is_unspecified());
    one.port() != 0 && one.port() == other.port() && (one.ip() == other.ip() || has_wildcard)
}

/// Fails unless one of the addresses belongs to this host.
fn check_local(addresses: &[SocketAddr]) -> io::Result<()> {
    let mut any_port = addresses.to_vec();
    for address in &mut any_port {
        address.set_port(0);
    }
    match TcpListener::bind(any_port.as_slice()) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            Err(io::Error::new(error.kind(), format!("{error}; use an address of this host")))
        }
        bound => bound.map(drop),
    }
}

fn check_advertised(address: &str) -> Result<(), Failure> {
    if address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified()) {
        let why = format!("other hosts cannot connect to {address}; set advertise to an address or name of this host");
        return Err(Failure::System { action: "advertise the node", source: io::Error::other(why) });
    }
    Ok(())
}

/// Fails if `dir` is empty, or if it or its nearest existing parent is not a directory.
fn check_directory(dir: &Path) -> Result<(), Failure> {
    if dir.as_os_str().is_empty() {
        let why = "dir is empty; specify a directory, or \".\" for the current directory";
        return Err(Failure::System { action: "use the configuration", source: io::Error::other(why) });
    }
    match dir.ancestors().find(|path| path.exists()) {
        Some(file) if !file.is_dir() => {
            let why = format!("{} is not a directory; correct the dir setting", file.display());
            Err(Failure::file("use", dir)(io::Error::new(io::ErrorKind::NotADirectory, why)))
        }
        _ => Ok(()),
    }
}

#[test]
fn empty_directory_and_wildcard_advertise_are_refused() {
    assert!(check_directory(Path::new("")).is_err() && check_directory(Path::new(".")).is_ok());
    assert!(check_advertised("0.0.0.0:1").is_err() && check_advertised("n1:1").is_ok());
}
