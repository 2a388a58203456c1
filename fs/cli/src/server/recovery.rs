//! `cairn server recover`: replaces a group of masters without a quorum by one master with the newest metadata.
//!
//! The new master is built from a copy, and appears by a rename. An interruption therefore changes no source.

mod quorum;
mod report;
mod sources;
mod workspace;

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_client::Client;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire::StatusScope;
use clap::Args;

use super::backups::unix_seconds;
use super::config::{ConfigFlags, ServerConfig};
use super::disk::{Contents, Disk, MASTER_DIR};
use super::failure::ServerFailure;
use super::generation::{first_id_after, generation_of, running_masters};
use super::host::{Host, Port};
use super::install::CONFIG_FILE;
use super::{daemon_config, master_directory};
use crate::output::{ExitStatus, Failure, console};
use crate::process::{become_directory_owner, prepare_process};
use crate::server_disks::master_name;
use report::Report;
use sources::{Source, Sources};
use workspace::{LabelledDisk, Workspace};

/// Time after which a silent master counts as lost.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `cairn server recover`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn server recover\n  \
    cairn server recover --yes\n  \
    cairn server recover --backup /srv/backup/masters --yes")]
pub(super) struct RecoverArguments {
    /// Use this backup of the metadata, even if this host has newer metadata
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,

    /// Permanently replace all masters, and discard the changes that only they have; without this option, only verify
    /// and describe the metadata
    #[arg(long)]
    yes: bool,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    /// The server's configuration file [default: /etc/cairn/server.toml, unless disks are given]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    #[command(flatten)]
    flags: ConfigFlags,
}

impl RecoverArguments {
    pub(super) async fn run(self) -> Result<ExitStatus, Failure> {
        prepare_process()?;
        let installed = Some(Path::new(CONFIG_FILE)).filter(|file| !self.flags.has_disks() && file.exists());
        let host = Host::resolve(self.flags.apply(ServerConfig::load(self.config.as_deref().or(installed))?)?).await?;
        daemon_config::check(&host)?;
        let report = Box::pin(recover(&host, self.backup.as_deref(), self.yes)).await?;
        if self.json {
            console::message(report.losses());
        }
        console::print_result(self.json, &report, || report.text())
    }
}

async fn recover(host: &Host, backup: Option<&Path>, is_confirmed: bool) -> Result<Report, Failure> {
    // The credentials, the key and the backup may be readable only by root.
    let client = host.client().await?;
    let named = backup.map(Source::named).transpose()?;
    let (disks, cluster) = labelled_disks(host).await?;
    become_directory_owner(&disks[0].root.join(MASTER_DIR))?;

    let running =
        running_masters(&client, &host.possible_master_addresses(), &cluster.to_string(), RESPONSE_TIMEOUT).await;
    if !running.is_empty() {
        refuse_if_elected(&client).await?;
    }
    let _locks = (exclude_server(host)?, workspace::lock_masters(&disks)?);
    let workspace = Workspace::create(host, &disks)?;
    let mut sources = Sources::find(&workspace, &disks, cluster).await?;
    quorum::check(&sources.members(), &running, named.is_some())?;
    let generations = running.iter().map(|master| generation_of(master.master));
    let generation = generations.chain(named.as_ref().map(Source::generation)).fold(sources.generation, u64::max);
    let id = first_id_after(generation, unix_seconds());
    let (directory, origin) = match named {
        Some(named) => named.build(&workspace, cluster, id).await?,
        None => sources.build_newest(&workspace, cluster, id).await?,
    };
    if is_confirmed {
        workspace.install(&directory).await?;
        for other in disks.iter().filter(|other| other.root != workspace.disk.root) {
            // The server does this too before it starts a superseded master.
            master_directory::set_aside(&other.disk).await.unwrap_or_else(console::warning);
        }
    }
    Ok(Report { recovered: is_confirmed, disk: workspace.disk.disk.path.clone(), origin })
}

/// Returns the readable disks, of which there is at least one, and their cluster. Warns about the other disks.
async fn labelled_disks(host: &Host) -> Result<(Vec<LabelledDisk>, ClusterId), Failure> {
    let listed = host.disks()?;
    let (mut disks, mut clusters) = (Vec::new(), Vec::new());
    for (contents, disk) in Disk::contents_of_all(&listed).await?.into_iter().zip(listed) {
        match contents {
            Contents::Labelled(label) => {
                let name = master_name(&host.name, label.number, &label.host.node_name(label.number)).to_owned();
                clusters.extend(label.host.cluster.and_then(|cluster| cluster.parse::<ClusterId>().ok()));
                disks.push(LabelledDisk { root: disk.root(), disk, master_name: name });
            }
            Contents::Replacement => {}
            Contents::Empty | Contents::Absent => {
                console::warning(format_args!("{disk} is empty or missing; if its disk still works, mount it first"));
            }
            Contents::Unusable(failure) => console::warning(failure),
        }
    }
    clusters.dedup();
    let why = match clusters[..] {
        [cluster] => return Ok((disks, cluster)),
        [] => "no disk of this host belongs to a cluster; run this command on a host that still has a disk",
        _ => "the disks belong to different clusters; list only those of one",
    };
    Err(ServerFailure::Disk(why.to_owned()).into())
}

async fn refuse_if_elected(client: &Client) -> Result<(), ServerFailure> {
    // An error is the expected outcome.
    if client.status_for(StatusScope::Capacity).await.is_err() {
        return Ok(());
    }
    Err(ServerFailure::Daemon("the masters have a quorum, so they need no recovery; see cairn status".to_owned()))
}

/// Occupies the server's port, so that neither the server nor another recovery runs at the same time.
fn exclude_server(host: &Host) -> Result<TcpListener, ServerFailure> {
    let address = host.listen(Port::Greeting);
    TcpListener::bind(address).map_err(|error| {
        ServerFailure::Hosts(format!(
            "cannot listen on {address}: {error}; stop this host's server first: systemctl stop cairn-server"
        ))
    })
}
