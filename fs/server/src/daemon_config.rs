//! Generates the daemons' configuration files from the server's.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use cairn_daemon::config_file::apply_variables;
use cairn_daemon::startup_checks::{check_master_plaintext, check_node_plaintext};
use cairn_master::plan::{ChunkCounts, DRIVE_LABEL, MASTERS};
use cairn_proto::records::Pool;
use cairn_proto::transport::LocalAdmission;
use cairn_report::Failure;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use crate::disk::{MASTER_DIR, NODE_DIR};
use crate::failure::ServerFailure;
use crate::host::{Host, Port};

#[cfg(feature = "s3")]
use cairn_daemon::config_file::gateway::GatewayFile;

/// Default time for which a cleanly stopped host may be down before its chunks are rebuilt.
const PLANNED_STOP: &str = "10m";
const GATEWAY_PORT: u16 = 9000;
const CONSOLE_PORT: u16 = 9001;
/// Settings that `[master]` and `[node]` must not have, because the server derives them.
const DERIVED_SETTINGS: [&str; 15] = [
    "id",
    "name",
    "dir",
    "devices",
    "listen",
    "advertise",
    "address",
    "http",
    "members",
    "join",
    "expected_masters",
    "masters",
    "credentials",
    "layout",
    "pool",
];

/// A master's relation to its group.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Group {
    /// The master creates the cluster, with this layout.
    New(Option<ChunkCounts>),
    Existing,
}

/// The settings in which the masters of a host differ.
#[derive(Debug)]
pub(crate) struct MasterSettings {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) slot: u16,
    pub(crate) group: Group,
}

fn set(table: &mut Table, key: &str, value: impl Into<Value>) {
    table.insert(key.to_owned(), value.into());
}

fn set_default(table: &mut Table, key: &str, value: impl Into<Value>) {
    table.entry(key).or_insert(value.into());
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// Returns the operator's `settings` with those that all daemons share.
fn base(host: &Host, settings: &Table, http: Port) -> Table {
    let mut table = settings.clone();
    set_default(&mut table, "http", host.listen(http).to_string());
    set_default(&mut table, "public_http", true);
    set_default(&mut table, "insecure", host.config.insecure);
    table
}

pub(crate) fn master(host: &Host, disk: &Path, settings: &MasterSettings) -> Table {
    let mut member = Table::new();
    set(&mut member, "id", settings.id.cast_signed());
    set(&mut member, "name", settings.name.as_str());
    let address = host.address(&host.name, Port::Master(settings.slot));
    let mut table = base(host, &host.config.master, Port::MasterHttp(settings.slot));
    table.extend(member.clone());
    set(&mut table, "dir", text(&disk.join(MASTER_DIR)));
    set(&mut table, "listen", host.listen(Port::Master(settings.slot)).to_string());
    // The plan for the masters covers the registered disks. This covers hosts that have yet to start.
    let masters = if host.hosts().all().len() < MASTERS { 1 } else { MASTERS };
    set(&mut table, "expected_masters", i64::try_from(masters).expect("there are at most three"));
    if let Some(credentials) = host.credentials() {
        set(&mut table, "credentials", text(&credentials.master()));
    }
    if let Group::New(layout) = settings.group {
        set(&mut member, "address", address);
        set(&mut table, "members", vec![member]);
        table.extend(layout.map(|layout| ("layout".to_owned(), layout.to_string().into())));
    } else {
        set(&mut table, "address", address);
        set(&mut table, "join", host.possible_master_addresses());
    }
    table
}

pub(crate) fn node(host: &Host, disk: &Path, number: u16, name: &str, drive: Option<u16>, pool: Option<Pool>) -> Table {
    let mut table = base(host, &host.config.node, Port::NodeHttp(number));
    table.extend(pool.map(|pool| ("pool".to_owned(), pool.to_string().into())));
    set(&mut table, "name", name);
    set(&mut table, "dir", text(&disk.join(NODE_DIR)));
    set(&mut table, "listen", host.listen(Port::Node(number)).to_string());
    set(&mut table, "advertise", host.address(&host.name, Port::Node(number)));
    set(&mut table, "masters", host.master_addresses());
    set_default(&mut table, "planned_stop", PLANNED_STOP);
    if let Some(credentials) = host.credentials() {
        set(&mut table, "credentials", text(&credentials.node()));
    }
    let mut labels = match table.remove("locality") {
        Some(Value::Array(labels)) => labels,
        labels => labels.into_iter().collect(),
    };
    labels.push(format!("host={}", host.name).into());
    labels.extend(drive.map(|drive| format!("{DRIVE_LABEL}=disk{drive}").into()));
    set(&mut table, "locality", labels);
    table
}

pub(crate) fn gateway(host: &Host) -> Table {
    let mut table = base(host, &host.config.gateway, Port::GatewayHttp);
    let is_public = table.contains_key("tls_certificate") || table["insecure"] == Value::Boolean(true);
    let ip = if is_public { host.ip } else { Ipv4Addr::LOCALHOST.into() };
    set_default(&mut table, "listen", SocketAddr::new(ip, GATEWAY_PORT).to_string());
    if host.config.console {
        set_default(&mut table, "console_listen", SocketAddr::new(ip, CONSOLE_PORT).to_string());
    }
    set_default(&mut table, "masters", host.master_addresses());
    if let Some(credentials) = host.credentials() {
        set_default(&mut table, "access_key", text(&credentials.administrator()));
    }
    // The gateway inherits these variables, so the server's checks and summary must include them.
    #[cfg(feature = "s3")]
    apply_variables::<GatewayFile>(&mut table, "s3");
    table
}

/// Fails if a daemon would refuse its settings, or a file that they name.
pub(crate) fn check(host: &Host) -> Result<(), Failure> {
    check_settings(host)?;
    check_credentials(host)?;
    if let Some(schedule) = &host.config.backup {
        schedule.open()?;
    }
    #[cfg(feature = "s3")]
    if host.config.s3 {
        let GatewayFile { config: gateway, declarations, .. } = parse("gateway", gateway(host))?;
        declarations.read().map_err(|why| invalid("gateway", why))?;
        gateway.check_files().map_err(cairn_daemon::gateway_failure)?;
    }
    Ok(())
}

/// Fails if the masters or the nodes cannot use their credentials.
pub(crate) fn check_credentials(host: &Host) -> Result<(), Failure> {
    let (master, node) = examples(host)?;
    master.protection()?;
    node.protection()?;
    Ok(())
}

/// Returns the masters' rule for connections without credentials.
pub(crate) fn master_admission(host: &Host) -> Option<LocalAdmission> {
    let mut table = base(host, &host.config.master, Port::MasterHttp(0));
    apply_variables::<cairn_master::ConfigFile>(&mut table, "master");
    let is_set = |key: &str| table.get(key) == Some(&Value::Boolean(true));
    LocalAdmission::of_daemon(host.credentials().is_some(), is_set("plaintext"), is_set("insecure"))
}

/// Returns the configurations of a master and a node of this host.
fn examples(host: &Host) -> Result<(cairn_master::Config, cairn_node::Config), Failure> {
    let disk = &host.config.disks[0];
    let settings = MasterSettings { id: 1, name: host.name.clone(), slot: 0, group: Group::New(host.config.layout) };
    let cairn_master::ConfigFile { config: master, .. } = parse("master", master(host, disk, &settings))?;
    Ok((master, parse("node", node(host, disk, 1, &host.name, None, None))?))
}

/// Fails if a daemon would refuse its settings, so that the server does not restart it endlessly. Reads no file,
/// because a daemon is restarted until its files appear.
pub(crate) fn check_settings(host: &Host) -> Result<(), Failure> {
    for (section, settings) in [("master", &host.config.master), ("node", &host.config.node)] {
        if let Some(key) = DERIVED_SETTINGS.iter().find(|key| settings.contains_key(**key)) {
            return Err(invalid(section, format_args!("the server derives `{key}` from its own settings; remove it")));
        }
    }
    let (master, node) = examples(host)?;
    check_master_plaintext(&master).map_err(|why| invalid("master", why))?;
    master.check().map_err(|error| invalid("master", error))?;
    check_node_plaintext(&node).map_err(|why| invalid("node", why))?;
    node.check().map_err(|error| invalid("node", error))?;
    if node.labels().iter().filter(|label| label.key == "host").count() > 1 {
        return Err(invalid("node", "the server sets the label `host`; remove it from locality"));
    }
    if host.config.console && !host.config.s3 {
        return Err(Failure::usage("the S3 gateway serves the console; add --s3 (s3 = true)"));
    }
    if host.config.s3 { check_gateway(host) } else { Ok(()) }
}

#[cfg(feature = "s3")]
fn check_gateway(host: &Host) -> Result<(), Failure> {
    let GatewayFile { config: gateway, declarations, console, .. } = parse("gateway", gateway(host))?;
    console.check(&gateway).map_err(|why| invalid("gateway", why))?;
    declarations.check().map_err(|why| invalid("gateway", why))?;
    gateway.check().map_err(|error| invalid("gateway", error))
}

#[cfg(not(feature = "s3"))]
fn check_gateway(_: &Host) -> Result<(), Failure> {
    Err(Failure::BuiltWithoutS3)
}

pub(crate) fn parse<T: DeserializeOwned>(section: &str, table: Table) -> Result<T, Failure> {
    table.try_into().map_err(|error| invalid(section, cairn_daemon::config_file::describe(&error)))
}

fn invalid(section: &str, why: impl std::fmt::Display) -> Failure {
    ServerFailure::Settings(format!("[{section}] is not valid: {why}")).into()
}
