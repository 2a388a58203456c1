//! The list of all commands. Each module has one command or a family of commands.

mod backup;
mod client;
mod config;
mod debug;
mod dev;
mod files;
mod history;
mod kv;
mod master;
mod mount;
mod node;
mod packaging;
mod placement;
mod queue;
mod quota;
mod repair;
mod s3;
mod security;
mod server;
mod settings;
mod status;
mod versioning;

use clap::{CommandFactory, Parser, Subcommand};

use crate::connection::QueryArguments;
use crate::invocation::Invocation;

pub(crate) use mount::translate_mount_arguments;

/// A distributed store for immutable blobs, erasure-coded to survive machine failures.
///
/// A key is the name of a file, such as photos/a.jpg, and a blob is its contents. Masters store the metadata, and nodes
/// store the data in chunks. The layout N+M has N data chunks and M code chunks, and survives the loss of any M.
///
/// A path that leads into a mount names the file that `ls` shows there, and so does a relative name while the working
/// directory is in a mount. Any other name is a key, and `s3://KEY` is always one.
///
/// Data goes to standard output, messages to standard error. Exit codes: 0 success, 1 failure, 2 usage error, 3 not
/// found, 4 already exists, 5 degraded or not ready, 6 cluster unreachable.
#[derive(Debug, Parser)]
#[command(name = "cairn", version = cairn_proto::build_version(), propagate_version = true)]
#[command(after_help = "Run `cairn help COMMAND` for the options and examples of a command.\n\n\
    Examples:\n  cairn dev --daemon\n  cairn put photo.jpg\n  cairn status")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a local development cluster
    Dev(dev::DevArguments),
    /// Run this host's part of a production cluster
    ///
    /// Run the same command on every host. It starts one storage node per disk. Three disks of the cluster also run a
    /// master with the status page, on different hosts where possible. Daemons that exit are restarted.
    Server(server::ServerArguments),
    /// Run a master, or manage the cluster's masters
    Master(master::MasterArguments),
    /// Run a storage node, or manage the cluster's nodes
    Node(node::NodeArguments),
    /// List or evict clients, or acknowledge their lost writes
    Client(client::ClientArguments),
    /// Run an S3 gateway
    ///
    /// The object KEY in BUCKET is the file BUCKET/KEY. Gateways store nothing themselves, so several can run side by
    /// side. S3 clients need an access key with an S3 secret; see `cairn access-key create --s3`.
    S3(s3::S3Arguments),
    /// Mount the cluster as a directory, with one file per key
    ///
    /// The mount is one flat directory unless it has `-o directories`. Without --daemon, the command runs until the
    /// directory is unmounted.
    Mount(mount::MountArguments),
    /// Unmount a directory and wait until pending writes are stored
    ///
    /// A mount that is in use disappears immediately, and serves its open files, working directories and bind mounts
    /// until they are gone. Exits with code 1 and lists the files if any change was not committed.
    Umount(mount::UmountArguments),
    /// Upload a file atomically, or a directory tree
    Put(files::PutArguments),
    /// Download a file and verify its digest, or download a tree
    Get(files::GetArguments),
    /// Write files, or a byte range of each, to standard output
    Cat(files::CatArguments),
    /// List keys in sorted order
    Ls(files::LsArguments),
    /// Show a file's metadata and chunk locations
    Stat(files::StatArguments),
    /// Delete keys
    ///
    /// `cairn undo` restores deleted files while they are in the history. A bucket with versioning also keeps them as
    /// versions.
    Rm(files::RmArguments),
    /// Copy a file or a tree, also a past one, without moving data
    ///
    /// The copy has the mode, owner, time and extended attributes of its source, and links stay links. It shares the
    /// stored data, but is independent of later changes. If the command is interrupted, run it again.
    Cp(files::CpArguments),
    /// Rename a file or a directory, or move a file into a directory
    Mv(files::MvArguments),
    /// Reverse a recent deletion, overwrite, move or chmod
    ///
    /// Lists your recent changes, shows how it would reverse the newest that is not undone, and asks. Other work is
    /// kept.
    Undo(history::UndoArguments),
    /// Restore deleted files from the history
    ///
    /// Existing keys are never changed. To undo an overwrite, use `cairn revert`.
    Undelete(history::UndeleteArguments),
    /// Show recent changes, and the points to revert to
    ///
    /// Changes are shown in groups, newest first. Each group has the point just before it, for `cairn revert --at`.
    Changes(history::ChangesArguments),
    /// List the current and former versions of a key, newest first
    ///
    /// The first table is the history, for `--at`. In a bucket with versioning, a second one has the ids for
    /// `--version-id`, the delete markers and the locks.
    Versions(history::VersionsArguments),
    /// Return a file or a tree to an earlier state
    ///
    /// The replaced files stay in the history, unless it is off or the cluster needs their space.
    Revert(history::RevertArguments),
    /// Create, schedule, lock or delete named states of all files
    Snapshot(history::SnapshotArguments),
    /// Show or set the versioning and object lock of a bucket
    ///
    /// Unlike the history, versions stay until they are deleted, and count as used space. The settings bind mounts,
    /// commands and S3 clients.
    Versioning(versioning::VersioningArguments),
    /// Lock a version until a date, or place a legal hold on it
    ///
    /// A locked version cannot be destroyed. Its key can still be overwritten or deleted, which adds a version.
    Retain(versioning::RetainArguments),
    /// Search for files by name, size, time, owner or tag
    Find(Box<files::FindArguments>),
    /// Show the number and size of the files in a directory
    Du(files::DuArguments),
    /// Limit the size and number of the files in a directory
    Quota(quota::QuotaArguments),
    /// Keep the files of a directory on the disks of a pool
    Placement(placement::PlacementArguments),
    /// Rewrite stored files in another layout; run it again to resume
    Recode(files::RecodeArguments),
    /// Print changes to keys until interrupted
    Watch(files::WatchArguments),
    /// Run a command for each new or changed file
    ///
    /// A queue records the files that arrive through any mount, gateway or command. Workers on any host process each of
    /// them at least once after its last change.
    Queue(queue::QueueArguments),
    /// Back up files to a directory or an S3 bucket, or restore them
    ///
    /// A backup includes the key-value entries, and an encrypted one also the masters' metadata.
    Backup(backup::BackupArguments),
    /// Show the progress of repair, or start pending repairs now
    Heal(repair::HealArguments),
    /// Check the masters' metadata against the chunks on the nodes
    ///
    /// Exits with code 5 if the check finds a problem.
    Fsck(repair::FsckArguments),
    /// List, recover or delete files missing from restored metadata
    Orphans(repair::OrphansArguments),
    /// Verify the checksums of stored chunks, or show scrub results
    Scrub(repair::ScrubArguments),
    /// Show or change cluster-wide settings
    Settings(settings::SettingsArguments),
    /// Create and manage the certificates that secure a cluster
    Security(security::SecurityArguments),
    /// Manage access keys and their permissions
    ///
    /// An access key is the credential of a client, with permissions by key prefix. `cairn key` is an alias of this
    /// command.
    #[command(visible_alias = "key")]
    AccessKey(security::AccessKeyArguments),
    /// Print the command with which a host or a person joins
    ///
    /// The command has a token, which works once and for a limited time. Run `cairn invite` where the cluster's
    /// authority is, which is at first the host that created the cluster.
    Invite(Box<security::InviteArguments>),
    /// Show the status of the cluster
    #[command(after_help = "Examples:\n  cairn status\n  cairn status --json --masters 10.0.0.1:7001")]
    Status(QueryArguments),
    /// Check whether the cluster accepts writes
    ///
    /// Exits with code 0 if it does, 5 if it is not ready, and 6 if it is unreachable.
    Ready(status::ReadyArguments),
    /// Check a configuration file, or print the configuration reference
    Config(config::ConfigArguments),
    /// Read and write entries in the masters' key-value store
    ///
    /// Entries are separate from blobs: neither `cairn ls` nor a mount shows them. A value is limited to 1 MiB.
    /// Entries cannot be deleted.
    Kv(kv::KvArguments),
    /// Abort the FUSE connection and close the session if a mount process dies
    #[command(hide = true)]
    MountGuard(mount::MountGuardArguments),
    /// Collect diagnostics for a bug report
    Debug(debug::DebugArguments),
    /// Generate a shell completion script
    Completions(packaging::CompletionsArguments),
    /// Generate manual pages for all commands
    #[command(hide = true)]
    ManPages(packaging::ManPagesArguments),
    /// Generate systemd drop-ins that order the services after their disks
    #[command(hide = true)]
    DiskOrder(packaging::DiskOrderArguments),
}

impl Arguments {
    pub(crate) fn invocation(self) -> Invocation {
        self.command.invocation()
    }
}

impl Command {
    fn invocation(self) -> Invocation {
        match self {
            Self::Dev(dev) => Invocation::new(dev.subject(), dev.run()),
            Self::Server(server) => server.invocation().single_threaded(),
            Self::Master(master) => master.invocation(),
            Self::Node(node) => node.invocation(),
            Self::S3(s3) => Invocation::new(s3.subject(), s3.run()).daemon(),
            Self::Mount(mount) => Invocation::new(mount.subject(), mount.run()).daemon(),
            Self::Umount(umount) => Invocation::new(umount.subject(), umount.run()),
            Self::MountGuard(mount_guard) => Invocation::new("mount-guard", mount_guard.run()).single_threaded(),
            Self::Put(put) => Invocation::new(put.subject(), put.run()),
            Self::Get(get) => Invocation::new(get.subject(), get.run()),
            Self::Cat(cat) => Invocation::new(cat.subject(), cat.run()),
            Self::Ls(ls) => Invocation::new(ls.subject(), ls.run()).only_printing(),
            Self::Stat(stat) => Invocation::new(stat.subject(), stat.run()),
            Self::Rm(rm) => Invocation::new("rm", rm.run()),
            Self::Cp(cp) => Invocation::new(cp.subject(), cp.run()),
            Self::Mv(mv) => Invocation::new(mv.subject(), mv.run()),
            Self::Undo(undo) => Invocation::new("undo", undo.run()),
            Self::Undelete(undelete) => Invocation::new(undelete.subject(), undelete.run()),
            Self::Changes(changes) => Invocation::new("changes", changes.run()),
            Self::Versions(versions) => Invocation::new(versions.subject(), versions.run()).only_printing(),
            Self::Revert(revert) => Invocation::new(revert.subject(), revert.run()),
            Self::Snapshot(snapshot) => snapshot.invocation(),
            Self::Versioning(versioning) => Invocation::new(versioning.subject(), versioning.run()),
            Self::Retain(retain) => Invocation::new(retain.subject(), retain.run()),
            Self::Client(client) => client.invocation(),
            Self::Queue(queue) => queue.invocation(),
            Self::Placement(placement) => placement.invocation(),
            Self::Quota(quota) => quota.invocation(),
            Self::Recode(recode) => Invocation::new(recode.subject(), recode.run()),
            Self::Find(find) => Invocation::new("find", find.run()).only_printing(),
            Self::Du(du) => Invocation::new("du", du.run()),
            Self::Kv(kv) => Invocation::new(kv.subject(), kv.run()),
            Self::Watch(watch) => Invocation::new(watch.subject(), watch.run()).only_printing(),
            Self::Backup(backup) => backup.invocation(),
            Self::Heal(heal) => heal.invocation(),
            Self::Fsck(fsck) => Invocation::new("fsck", fsck.run()),
            Self::Orphans(orphans) => Invocation::new(orphans.subject(), orphans.run()),
            Self::Scrub(scrub) => scrub.invocation(),
            Self::Settings(settings) => Invocation::new(settings.subject(), settings.run()),
            Self::Security(security) => security.invocation(),
            Self::AccessKey(access_key) => access_key.invocation(),
            Self::Invite(invite) => invite.invocation(),
            Self::Status(query) => status::status(query),
            Self::Ready(ready) => Invocation::new("ready", ready.run()),
            Self::Config(config) => Invocation::new(config.subject(), config.run()),
            Self::Debug(debug) => Invocation::new("debug bundle", debug.run()),
            Self::Completions(completions) => {
                Invocation::new(completions.subject(), async move { completions.run(&Arguments::command()) })
            }
            Self::DiskOrder(order) => Invocation::new("disk-order", async move { order.run() }).single_threaded(),
            Self::ManPages(man_pages) => {
                Invocation::new(man_pages.subject(), async move { man_pages.run(Arguments::command()) })
            }
        }
    }
}
