//! `cairn server recover`: replaces a group of masters without a quorum by one master with the newest metadata.
//!
//! The new master is built from a copy, and appears by a rename. An interruption therefore changes no source.

mod quorum;
mod sources;
mod workspace;

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_client::Client;
use cairn_daemon::process::become_directory_owner;
use cairn_master::plan::master_name;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire::StatusScope;
use cairn_report::{Failure, Reporter};

use crate::backups::unix_seconds;
use crate::config::ServerConfig;
use crate::disk::{Contents, Disk, MASTER_DIR};
use crate::failure::ServerFailure;
use crate::generation::{first_id_after, generation_of, running_masters};
use crate::host::{Host, Port};
use crate::{daemon_config, master_directory};
use sources::{Source, Sources};
use workspace::{LabelledDisk, Workspace};

pub use sources::MetadataOrigin;

/// Time after which a silent master counts as lost.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The new master of a recovery.
#[derive(Debug)]
pub struct Recovery {
    /// The disk that holds the master, or would hold it.
    pub disk: PathBuf,
    pub origin: MetadataOrigin,
}

/// Builds a master from `backup`, or else from the newest metadata on this host, and installs it if `is_confirmed`.
/// A root process permanently becomes the owner of the disks.
pub async fn recover(
    config: ServerConfig,
    backup: Option<&Path>,
    is_confirmed: bool,
    reporter: &dyn Reporter,
) -> Result<Recovery, Failure> {
    let host = &Host::resolve(config).await?;
    daemon_config::check_settings(host)?;
    // The credentials, the key and the backup may be readable only by root.
    let named = backup.map(Source::named).transpose()?;
    let (disks, cluster) = labelled_disks(host, reporter).await?;
    let client = host.client().await?;
    become_directory_owner(&disks[0].root.join(MASTER_DIR), reporter)?;

    let running =
        running_masters(&client, &host.possible_master_addresses(), &cluster.to_string(), RESPONSE_TIMEOUT).await;
    if !running.is_empty() {
        refuse_if_elected(&client).await?;
    }
    let _locks = (exclude_server(host)?, workspace::lock_masters(&disks)?);
    let workspace = Workspace::create(host, &disks, reporter)?;
    let mut sources = Sources::find(&workspace, &disks, cluster).await?;
    if sources.members().is_empty() {
        quorum::check_hosts(&sources.fenced, &host.hosts())?;
    }
    quorum::check(&sources.members(), &running, named.is_some())?;
    for master in running.iter().filter(|_| named.is_some()) {
        reporter.warning(&format_args!(
            "master {} is running at {}, and may have newer metadata than the backup; to keep that, run this command \
             on its host without --backup",
            master.name, master.address
        ));
    }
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
            master_directory::set_aside(&other.disk).await.unwrap_or_else(|error| reporter.warning(&error));
        }
    }
    Ok(Recovery { disk: workspace.disk.disk.path.clone(), origin })
}

/// Returns the readable disks, of which there is at least one, and their cluster. Warns about the other disks.
async fn labelled_disks(host: &Host, reporter: &dyn Reporter) -> Result<(Vec<LabelledDisk>, ClusterId), Failure> {
    let listed = Disk::all_of(&host.config)?;
    let (mut disks, mut clusters) = (Vec::new(), Vec::new());
    let contents = Disk::contents_of_all(&listed).await?;
    host.recall_members(&contents);
    for (contents, disk) in contents.into_iter().zip(listed) {
        match contents {
            Contents::Labelled(label) => {
                let name = master_name(&host.name, label.number, &label.host.node_name(label.number)).to_owned();
                clusters.extend(label.host.cluster.and_then(|cluster| cluster.parse::<ClusterId>().ok()));
                disks.push(LabelledDisk { root: disk.root(), disk, master_name: name });
            }
            Contents::Replacement => {}
            Contents::Empty | Contents::Absent => {
                reporter.warning(&format_args!("{disk} is empty or missing; if its disk still works, mount it first"));
            }
            Contents::Unusable(failure) => reporter.warning(&failure),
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
