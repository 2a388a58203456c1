//! The `cairn` command line. Each command has its own module; see `DESIGN.md`.

mod admin;
mod backup;
mod cluster;
mod config;
mod config_file;
mod data;
mod debug;
mod dev;
#[cfg(test)]
mod help_examples;
mod invocation;
mod leading_options;
mod maintenance;
mod master;
mod monitoring;
mod mount;
mod node;
mod output;
mod packaging;
mod point;
mod s3;
mod security;
mod server;
mod service;
mod time;

#[cfg(fuzzing)]
pub use cairn_backup::fuzz_backup_list;

use std::process::ExitCode;

use cairn_proto::security::redact;
use clap::{CommandFactory, Parser, Subcommand};

use invocation::Invocation;
use output::ExitStatus;

/// A distributed store for immutable blobs, erasure-coded to survive machine failures.
///
/// Data goes to standard output, messages to standard error. Exit codes: 0 success, 1 failure, 2 usage error, 3 not
/// found, 4 already exists, 5 degraded or not ready, 6 cluster unreachable.
#[derive(Debug, Parser)]
#[command(name = "cairn", version, propagate_version = true)]
#[command(after_help = "Examples:\n  cairn dev --daemon\n  cairn put photo.jpg\n  cairn status")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a local development cluster
    Dev(dev::DevArguments),
    /// Run this host's part of a production cluster
    ///
    /// Run the same command on every host. It starts one storage node per disk and, on the first three hosts, a master
    /// with the status page. With fewer than three hosts, only the first has a master. Daemons that exit are restarted.
    Server(server::ServerArguments),
    /// Run a master, or manage the cluster's masters
    Master(master::MasterArguments),
    /// Run a storage node, or manage the cluster's nodes
    Node(node::NodeArguments),
    /// Run an S3 gateway
    ///
    /// The object KEY in BUCKET is the file BUCKET/KEY. Gateways store nothing themselves, so several can run side by
    /// side. S3 clients need an access key with an S3 secret; see `cairn key create --s3`.
    S3(s3::S3Arguments),
    /// Mount the cluster as a directory, with one file per key
    Mount(mount::MountArguments),
    /// Unmount a directory and wait until pending writes are stored
    Umount(mount::UmountArguments),
    /// Upload a file atomically, or a directory tree
    Put(data::PutArguments),
    /// Download a blob to a file and verify its digest, or download a directory tree
    Get(data::GetArguments),
    /// Write blobs, or a byte range of each, to standard output
    Cat(data::CatArguments),
    /// List keys in sorted order
    Ls(data::LsArguments),
    /// Show a blob's metadata and chunk locations
    Stat(data::StatArguments),
    /// Delete keys
    Rm(data::RmArguments),
    /// Rename a key or a directory
    Mv(data::MvArguments),
    /// Bring deleted files back from the history; existing keys are never changed
    Undelete(data::UndeleteArguments),
    /// Show recent changes in groups, newest first, each with the point just before it
    Changes(data::ChangesArguments),
    /// List the current and former versions of a key, newest first
    Versions(data::VersionsArguments),
    /// Make a key or a tree what it was at an earlier point; the replaced files stay in the history
    Revert(data::RevertArguments),
    /// Create, list or delete named states of all files
    Snapshot(admin::SnapshotArguments),
    /// Show the number and size of the files under a prefix
    Du(data::DuArguments),
    /// Limit the size and number of the files under a prefix
    Quota(admin::QuotaArguments),
    /// Rewrite stored files in another layout; run it again to resume
    Recode(data::RecodeArguments),
    /// Print changes to keys until interrupted
    Watch(data::WatchArguments),
    /// Back up files and key-value entries to a directory, or restore a backup
    Backup(backup::BackupArguments),
    /// Show the progress of repair, or start pending repairs now
    Heal(maintenance::HealArguments),
    /// Check the masters' metadata against the chunks on the nodes
    Fsck(maintenance::FsckArguments),
    /// List, recover or delete files that are missing from restored metadata
    Orphans(maintenance::OrphansArguments),
    /// Verify the checksums of stored chunks, or show scrub results
    Scrub(maintenance::ScrubArguments),
    /// Show or change cluster-wide settings
    Settings(admin::SettingsArguments),
    /// Create and manage the certificates that secure a cluster
    Security(security::SecurityArguments),
    /// Manage access keys and their permissions
    Key(security::KeyArguments),
    /// Show the status of the cluster
    #[command(after_help = "Examples:\n  cairn status\n  cairn status --json --masters 10.0.0.1:7001")]
    Status(cluster::QueryArguments),
    /// Check whether the cluster accepts writes
    Ready(admin::ReadyArguments),
    /// Check a configuration file, or print the configuration reference
    Config(config::ConfigArguments),
    /// Read and write entries in the masters' key-value store
    ///
    /// Entries are separate from blobs: neither `cairn ls` nor a mount shows them. A value is limited to 1 MiB.
    /// Entries cannot be deleted.
    Kv(data::KvArguments),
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
}

/// Parses the process's arguments, runs the command, and returns its exit code.
pub fn main() -> ExitCode {
    let line = mount::translate_mount_arguments(std::env::args_os());
    let line = leading_options::move_after_subcommand(line, &Arguments::command());
    let arguments = match Arguments::try_parse_from(line) {
        Ok(arguments) => arguments,
        Err(error) => return report_usage(&error).into(),
    };
    arguments.command.invocation().run().into()
}

/// Prints a usage error. Redacts private keys, because clap quotes the invalid argument.
fn report_usage(error: &clap::Error) -> ExitStatus {
    let text = error.to_string();
    let redacted = redact(&text);
    // clap reports `--help` and `--version` as errors; `exit` prints them to standard output and exits with 0.
    if !error.use_stderr() || redacted == text {
        error.exit();
    }
    output::console::message(format_args!(
        "{redacted}An argument looks like a private key and was redacted. Pass the path of the key file instead."
    ));
    ExitStatus::Usage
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
            Self::Ls(ls) => Invocation::new(ls.subject(), ls.run()),
            Self::Stat(stat) => Invocation::new(stat.subject(), stat.run()),
            Self::Rm(rm) => Invocation::new("rm", rm.run()),
            Self::Mv(mv) => Invocation::new(mv.subject(), mv.run()),
            Self::Undelete(undelete) => Invocation {
                key: Some(undelete.pattern.clone()),
                ..Invocation::new(undelete.subject(), undelete.run())
            },
            Self::Changes(changes) => Invocation::new("changes", changes.run()),
            Self::Versions(versions) => Invocation::new(versions.subject(), versions.run()),
            Self::Revert(revert) => {
                Invocation { key: Some(revert.key.clone()), ..Invocation::new(revert.subject(), revert.run()) }
            }
            Self::Snapshot(snapshot) => Invocation::new(snapshot.subject(), snapshot.run()),
            Self::Quota(quota) => Invocation::new(quota.subject(), quota.run()),
            Self::Recode(recode) => Invocation::new(recode.subject(), recode.run()),
            Self::Du(du) => Invocation::new("du", du.run()),
            Self::Kv(kv) => Invocation::new(kv.subject(), kv.run()),
            Self::Watch(watch) => Invocation::new(watch.subject(), watch.run()),
            Self::Backup(backup) => backup.invocation(),
            Self::Heal(heal) => Invocation::new(heal.subject(), heal.run()),
            Self::Fsck(fsck) => Invocation::new("fsck", fsck.run()),
            Self::Orphans(orphans) => Invocation::new(orphans.subject(), orphans.run()),
            Self::Scrub(scrub) => Invocation::new(scrub.subject(), scrub.run()),
            Self::Settings(settings) => Invocation::new(settings.subject(), settings.run()),
            Self::Security(security) => security.invocation(),
            Self::Key(key) => key.invocation(),
            Self::Status(status) => Invocation::new("status", admin::status(status)),
            Self::Ready(ready) => Invocation::new("ready", ready.run()),
            Self::Config(config) => Invocation::new(config.subject(), config.run()),
            Self::Debug(debug) => Invocation::new("debug bundle", debug.run()),
            Self::Completions(completions) => {
                Invocation::new(completions.subject(), async { completions.run(&Arguments::command()) })
            }
            Self::ManPages(man_pages) => {
                Invocation::new(man_pages.subject(), async { man_pages.run(Arguments::command()) })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Arguments;
    use clap::{CommandFactory, Parser};

    fn parses(line: &str) -> bool {
        Arguments::try_parse_from(line.split(' ')).is_ok()
    }

    #[test]
    fn command_definitions_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn documented_command_lines_parse() {
        for line in [
            "cairn dev",
            "cairn dev --dir /d --masters 3 --nodes 6 --layout 4+2 --base-port 7000 --mount /m --daemon --cell-size 64KiB --overwrite worm",
            "cairn dev stop --dir /d",
            "cairn dev --dir /d stop",
            "cairn dev status --dir /d --json",
            "cairn heal status --json",
            "cairn scrub status --json",
            "cairn scrub start",
            "cairn scrub start node-1 node-2 --rate 10MiB --json",
            "cairn dev kill --dir /d node-3",
            "cairn dev start node-3",
            "cairn master --config /f",
            "cairn master --config /f --insecure --log debug --log-format json",
            "cairn master leader",
            "cairn master leader --json --masters a:1",
            "cairn master list --json",
            "cairn master add a:4 --timeout 5s",
            "cairn master add a:4 --no-wait --json",
            "cairn master remove 3",
            "cairn master transfer-leader 2 --json",
            "cairn node --config /f --insecure",
            "cairn master --config /f --http 127.0.0.1:9101",
            "cairn node --config /f --http 127.0.0.1:9102",
            "cairn mount /m -o http=127.0.0.1:9103,insecure",
            "cairn node list --json",
            "cairn node drain node-3",
            "cairn node drain node-3 --yes --json",
            "cairn node undrain node-3",
            "cairn node maintenance node-3 --for 10m",
            "cairn node rebalance",
            "cairn node rebalance stop --json",
            "cairn node remove node-3 --yes --force --json",
            "cairn mount /m -o allow_other,layout=6+3 --masters a:1,b:2 --daemon",
            "cairn mount /m --prefix photos/ --access-key /k",
            "cairn umount /m",
            "cairn put f",
            "cairn put - key --json",
            "cairn get key",
            "cairn get key -",
            "cairn cat key other --offset 5 --length 64KiB",
            "cairn ls",
            "cairn ls photo* -l -h --json",
            "cairn stat key --json",
            "cairn rm a b -f",
            "cairn mv a b -n",
            "cairn watch",
            "cairn watch photo* --json",
            "cairn fsck",
            "cairn fsck --deep --json",
            "cairn master backup /b --json",
            "cairn master restore --config /f /b",
            "cairn backup create /d --keep 7 --json",
            "cairn backup verify /d",
            "cairn backup restore /d --overwrite",
            "cairn orphans list --json",
            "cairn orphans adopt a b",
            "cairn orphans adopt --all",
            "cairn orphans delete --yes",
            "cairn kv get key --json",
            "cairn kv put key -",
            "cairn kv append key -x --json",
            "cairn config check /f",
            "cairn config reference node",
            "cairn debug bundle",
            "cairn debug bundle /f.tar --dir /d",
            "cairn security init",
            "cairn security init /d",
            "cairn key create web --read photos/ --all mine/ --authority /a --output /k --access-key /admin",
            "cairn key create boss --administrator",
            "cairn key rotate web -o /k",
            "cairn key list --json",
            "cairn key disable web",
            "cairn key enable web",
            "cairn key create web --all web/ --expires 90d",
            "cairn key enable web --expires never",
            "cairn security certificate --authority /a --json",
            "cairn security trust --authority /a /k /l",
            "cairn security distrust --authority /a /k --json",
            "cairn settings set --log-deletions on",
            "cairn dev --secure",
            "cairn dev --s3 --secure --mount /m --daemon",
            "cairn s3 --config /f --insecure --http 127.0.0.1:9104 --log-format json",
            "cairn config reference s3",
            "cairn key create web --all web/ --s3 --json",
            "cairn key rotate web --s3",
            "cairn key s3-secret web --remove",
            "cairn settings",
            "cairn settings --json --masters a:1",
            "cairn settings set --layout 6+3 --overwrite worm --json",
            "cairn settings set --cell-size 128KiB --stripe-size 32MiB --collection-grace 1h --repair-grace 30m",
            "cairn status --json",
            "cairn ready",
            "cairn ready --wait --timeout 5s",
            "cairn ready --wait --redundant",
            "cairn completions bash",
        ] {
            assert!(parses(line), "{line}: {}", Arguments::try_parse_from(line.split(' ')).unwrap_err());
        }
    }

    #[test]
    fn invalid_command_lines_are_refused() {
        for line in [
            "cairn",
            "cairn master",
            "cairn master add",
            "cairn master remove three",
            "cairn node",
            "cairn s3",
            "cairn key create web --s3",
            "cairn node drain",
            "cairn node maintenance node-3",
            "cairn node maintenance node-3 --for ever",
            "cairn node rebalance perhaps",
            "cairn put",
            "cairn cat",
            "cairn rm",
            "cairn backup create /d --keep 0",
            "cairn orphans adopt",
            "cairn orphans adopt --all a",
            "cairn mv a",
            "cairn ls --deleted --at 10m",
            "cairn ls --since 10m",
            "cairn revert a",
            "cairn rm --yes a",
            "cairn quota set a/",
            "cairn watch a b",
            "cairn dev --layout 4",
            "cairn dev --nodes many",
            "cairn dev kill",
            "cairn mount /m -o sync_never",
            "cairn cat k --offset minus",
            "cairn ready --timeout 5s",
            "cairn ready --wait --timeout soon",
            "cairn settings set",
            "cairn settings set --layout 6",
            "cairn settings set --overwrite sometimes",
            "cairn settings --json set --layout 6+3",
            "cairn completions tea",
            "cairn fly",
        ] {
            assert!(!parses(line), "{line}");
        }
    }
}
