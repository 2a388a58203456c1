//! Simulated machines on a private network, each with its own host name, address, processes and system directories.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::binary::{cairn_binary, workspace_root};
use crate::command_output::CommandOutput;
use crate::fuse::UNMOUNT_OTHER_TESTS;
use crate::private_network::in_private_network;
use crate::wait;

/// A stand-in for systemd that starts and stops the package's units and waits for their readiness notification.
const SYSTEMCTL: &str = include_str!("simulated_machines/systemctl.py");
/// A link with a delay.
const DELAY: &str = include_str!("simulated_machines/delay.py");
/// The script that lays out the package's files.
const INSTALL: &str = ".package/install";
/// A stub for `apt`. The harness has already installed the package's files.
const APT: &str = "#!/bin/sh\nexit 0\n";
/// Timeout for a machine to set up its directories.
const START_DEADLINE: Duration = Duration::from_secs(20);
/// Timeout for one setup command.
const STEP_DEADLINE: Duration = Duration::from_mins(1);

/// The boot script of each machine. Its bind mounts hide the host's directories only from the machine's own processes.
/// The names `h1` to `h4` resolve to 10.0.0.31 to 10.0.0.34, and the manual's `a` to `d` to 10.0.0.51 to 10.0.0.54.
const BOOT_SCRIPT: &str = "hostname \"$NAME\"; cd \"$FOLDER\"
    cp -a /etc/passwd /etc/group /etc/nsswitch.conf /etc/ld.so.cache \"$FOLDER/etc\"
    cp \"$SHARED\"/usr/lib/systemd/system/cairn* \"$FOLDER/etc/systemd/system\"; rm -f \"$FOLDER\"/lib/*.pid
    { echo 127.0.0.1 localhost; for i in 1 2 3 4; do echo 10.0.0.3$i h$i; done; } >\"$FOLDER/etc/hosts\"
    printf '10.0.0.5%s\\n' '1 a' '2 b' '3 c' '4 d' >>\"$FOLDER/etc/hosts\"
    chmod 644 \"$FOLDER/etc/hosts\"
    grep -q ^cairn: /etc/passwd || echo cairn:x:990:990::/var/lib/cairn:/bin/false >>\"$FOLDER/etc/passwd\"
    chmod 755 \"$FOLDER\"/{etc,etc/cairn,lib,mnt} \"$SHARED\"/{bin,srv,srv/backup}; chmod 1777 \"$FOLDER/tmp\"
    mount --bind \"$SHARED/bin\" /usr/local/sbin; mount --bind \"$SHARED/usr/bin/cairn\" /usr/local/sbin/cairn
    mount --bind \"$SHARED/usr/share/doc\" /usr/share/doc
    mount --bind \"$FOLDER/etc\" /etc; mount --bind \"$FOLDER/lib\" /var/lib
    mount --bind \"$SHARED/srv\" /srv; mount --bind \"$FOLDER/tmp\" /tmp; mount --bind \"$FOLDER/mnt\" /mnt
    ip link set lo up; touch up; exec sleep infinity";

/// A set of simulated machines that can reach only each other. Dropping the set kills all their processes.
#[derive(Debug)]
pub struct SimulatedMachines {
    root: PathBuf,
    machines: BTreeMap<String, Machine>,
}

#[derive(Debug)]
struct Machine {
    /// The `unshare` process, which is the parent of the machine's init process.
    unshare: Child,
    init_pid: u32,
}

/// The delay of a machine's link. Dropping it connects the machine directly again.
#[derive(Debug)]
#[must_use]
pub struct DelayedLink {
    name: String,
    forwarder: Child,
}

impl SimulatedMachines {
    /// Runs `test` with an empty set of machines on a private network. Without root, prints a notice and skips `test`.
    pub fn with(root: &Path, test: impl FnOnce(Self) + Send) {
        in_private_network(|| {
            let bin = root.join("bin");
            for directory in [&bin, &root.join("srv/backup")] {
                fs::create_dir_all(directory).expect("failed to write to the test directory");
            }
            // The binary is bind-mounted over `cairn`, because the units' user may be unable to follow a symlink into
            // the build directory.
            for (name, text) in [("systemctl", SYSTEMCTL), ("apt", APT), ("cairn", "")] {
                fs::write(bin.join(name), text).expect("failed to write to the test directory");
            }
            run_on_host(
                "chmod +x \"$0\"/systemctl \"$0\"/apt; ip link add switch type bridge; ip link set switch up",
                &bin,
            );
            let mut install = Command::new(workspace_root().join(INSTALL));
            install.arg(cairn_binary()).env("DESTDIR", root).env("PREFIX", "/usr");
            CommandOutput::run(&mut install, STEP_DEADLINE).expect_success();
            test(Self { root: root.to_owned(), machines: BTreeMap::new() });
        });
    }

    /// Starts a machine unless it is already running.
    ///
    /// # Panics
    /// Panics if the machine fails to start.
    pub fn add(&mut self, name: &str, address: &str) {
        if self.machines.contains_key(name) {
            return;
        }
        let directory = self.root.join(name);
        for part in ["etc/cairn", "etc/systemd/system", "lib", "mnt", "tmp"] {
            fs::create_dir_all(directory.join(part)).expect("failed to write to the test directory");
        }
        let mut command = Command::new("unshare");
        command.args(["--mount", "--uts", "--ipc", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command
            .args(["bash", "-c", &format!("set -e; {UNMOUNT_OTHER_TESTS}; {BOOT_SCRIPT}")])
            .env("NAME", name)
            .env("FOLDER", &directory)
            .env("SHARED", &self.root);
        let unshare = command.stdin(Stdio::null()).spawn().expect("failed to run unshare");
        wait::until_true(&format!("{name} is up"), START_DEADLINE, || directory.join("up").exists());
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", unshare.id()));
        let init_pid = children.ok().and_then(|children| children.split_whitespace().next()?.parse().ok());
        let init_pid = init_pid.expect("failed to find the machine's init process");
        self.machines.insert(name.to_owned(), Machine { unshare, init_pid });
        let link = format!(
            "ip link add v-{name} type veth peer name eth0 netns {init_pid}; ip link set v-{name} master switch up"
        );
        run_on_host(&link, &directory);
        // The hardware address stays the same across boots, because other machines cache it.
        let hardware = format!("$(printf 02:00:%02x:%02x:%02x:%02x {})", address.replace('.', " "));
        let up = format!("ip address add {address}/24 dev eth0; ip link set eth0 address {hardware} up");
        self.run(name, &up, STEP_DEADLINE).expect_success();
    }

    /// Copies a file or tree of the test's host to `/srv`, which all machines share.
    pub fn share(&self, source: &Path) {
        let mut copy = Command::new("cp");
        CommandOutput::run(copy.arg("-r").arg(source).arg(self.root.join("srv")), STEP_DEADLINE).expect_success();
    }

    /// Disconnects a machine and kills all its processes. [`Self::add`] boots it again, with its files but without
    /// starting any unit. Unlike in a power cut, unsynced writes survive.
    pub fn power_off(&mut self, name: &str) {
        run_on_host(&format!("ip link delete v-{name}; rm \"$0/up\""), &self.root.join(name));
        self.machines.remove(name);
    }

    /// Adds `round_trip` to all traffic between a machine and the others.
    ///
    /// # Panics
    /// Panics if the link cannot be created.
    pub fn delay(&self, name: &str, round_trip: Duration) -> DelayedLink {
        let (near, far) = (format!("near-{name}"), format!("far-{name}"));
        let mut command = Command::new("python3");
        command.args(["-c", DELAY, &(round_trip / 2).as_secs_f64().to_string(), &near, &far]);
        let forwarder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("failed to run python3");
        let mut link = DelayedLink { name: name.to_owned(), forwarder };
        let output = link.forwarder.stdout.take().expect("the output is piped");
        assert!(BufReader::new(output).lines().next().is_some(), "failed to create the TAP devices");
        let connect = format!(
            "ip link add site-{name} up type bridge; ip link set {near} up; ip link set {far} up
            ip link set {near} master switch; ip link set {far} master site-{name}
            ip link set v-{name} master site-{name}"
        );
        run_on_host(&connect, &self.root);
        link
    }

    /// Runs a shell script as root on a machine. Does not check the exit status.
    ///
    /// # Panics
    /// Panics if no machine has that name.
    #[must_use]
    pub fn run(&self, name: &str, script: &str, deadline: Duration) -> CommandOutput {
        let machine = self.machines.get(name).unwrap_or_else(|| panic!("no machine is named {name}"));
        let mut command = Command::new("nsenter");
        command.args(["--target", &machine.init_pid.to_string(), "--all", "bash", "-c", script]);
        command.env_remove("CAIRN_MASTERS").env("HOSTNAME", name).env("CAIRN_MACHINE", name).env("LC_ALL", "C");
        CommandOutput::run(&mut command, deadline)
    }

    /// Returns the daemon logs of all machines.
    #[must_use]
    pub fn logs(&self) -> String {
        let logs = self.machines.keys().flat_map(|name| fs::read_dir(self.root.join(name).join("lib")));
        let logs = logs.flatten().flatten().map(|entry| entry.path());
        let logs = logs.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
        let format_log =
            |path: PathBuf| format!("---- {} ----\n{}", path.display(), fs::read_to_string(&path).unwrap_or_default());
        logs.map(format_log).collect::<Vec<_>>().join("\n")
    }
}

impl Drop for DelayedLink {
    fn drop(&mut self) {
        // Errors mean that the process has exited, or that the machine is powered off.
        drop(self.forwarder.kill());
        drop(self.forwarder.wait());
        let connect = format!("ip link set v-{0} master switch; ip link delete site-{0}", self.name);
        drop(Command::new("bash").args(["-c", &connect]).output());
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Killing `unshare` kills the init process and thus the whole PID namespace. Errors mean that it has already
        // exited.
        drop(self.unshare.kill());
        drop(self.unshare.wait());
    }
}

/// Runs a script in the network namespace that contains the bridge.
fn run_on_host(script: &str, directory: &Path) {
    CommandOutput::run(Command::new("bash").args(["-ec", script]).arg(directory), STEP_DEADLINE).expect_success();
}
