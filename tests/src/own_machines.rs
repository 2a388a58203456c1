//! Machines of a test's own: each has a name, an address, processes and the folders of its packages, on one network.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::binary::cairn_program;
use crate::finished::Finished;
use crate::fuse::LEAVE_MOUNTS_OF_OTHERS;
use crate::own_network::in_own_network;
use crate::wait;

/// Stands in for systemd: starts and stops the units of the package, and waits until they say that they serve.
const SYSTEMCTL: &str = include_str!("own_machines/systemctl.py");
/// The units of the package, which the stand-in reads.
const UNITS: [(&str, &str); 2] = [
    ("cairn-master@.service", include_str!("../../fs/package/cairn-master@.service")),
    ("cairn-node@.service", include_str!("../../fs/package/cairn-node@.service")),
];
/// Installing is what the test has done already.
const APT: &str = "#!/bin/sh\nexit 0\n";
/// From the start of a machine until its folders are there.
const START_DEADLINE: Duration = Duration::from_secs(20);
/// For what only prepares a machine.
const STEP_DEADLINE: Duration = Duration::from_secs(20);

/// What each machine does first. Its folders hide those of the machine that runs the test, for its own processes alone.
const PREPARE: &str = "hostname \"$NAME\"
    cp -a /etc/passwd /etc/group /etc/nsswitch.conf /etc/ld.so.cache \"$FOLDER/etc\"
    grep -q ^cairn: /etc/passwd || echo cairn:x:990:990::/var/lib/cairn:/bin/false >>\"$FOLDER/etc/passwd\"
    chmod 755 \"$FOLDER\"/{etc,etc/cairn,lib} \"$SHARED\"/{bin,srv,srv/backup}; chmod 1777 \"$FOLDER/tmp\"
    mount --bind \"$SHARED/bin\" /usr/local/sbin; mount --bind \"$PROGRAM\" /usr/local/sbin/cairn
    mount --bind \"$FOLDER/etc\" /etc; mount --bind \"$FOLDER/lib\" /var/lib
    mount --bind \"$SHARED/srv\" /srv; mount --bind \"$FOLDER/tmp\" /tmp
    ip link set lo up; touch \"$FOLDER/up\"; exec sleep infinity";

/// Machines that see one another and nobody else. All their processes end with them.
#[derive(Debug)]
pub struct OwnMachines {
    root: PathBuf,
    machines: BTreeMap<String, Machine>,
}

#[derive(Debug)]
struct Machine {
    /// Its first process runs below this one.
    starter: Child,
    first: u32,
}

impl OwnMachines {
    /// Runs `test` with a network for such machines, if this process may make one.
    pub fn with(root: &Path, test: impl FnOnce(Self) + Send) {
        in_own_network(|| {
            let bin = root.join("bin");
            for folder in [&bin, &root.join("srv/backup")] {
                fs::create_dir_all(folder).expect("the test's folder can be written");
            }
            // The program is mounted over `cairn`: the units' user may be unable to follow a link into the build directory.
            for (name, text) in [("systemctl", SYSTEMCTL), ("apt", APT), ("cairn", "")] {
                fs::write(bin.join(name), text).expect("the test's folder can be written");
            }
            here("chmod +x \"$0\"/systemctl \"$0\"/apt; ip link add switch type bridge; ip link set switch up", &bin);
            test(Self { root: root.to_owned(), machines: BTreeMap::new() });
        });
    }

    /// Starts a machine, unless it runs.
    ///
    /// # Panics
    /// When it does not start.
    pub fn add(&mut self, name: &str, address: &str) {
        if self.machines.contains_key(name) {
            return;
        }
        let folder = self.root.join(name);
        for part in ["etc/cairn", "etc/systemd/system", "lib", "tmp"] {
            fs::create_dir_all(folder.join(part)).expect("the test's folder can be written");
        }
        for (unit, text) in UNITS {
            fs::write(folder.join("etc/systemd/system").join(unit), text).expect("the test's folder can be written");
        }
        let mut command = Command::new("unshare");
        command.args(["--mount", "--uts", "--ipc", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command
            .args(["bash", "-c", &format!("set -e; {LEAVE_MOUNTS_OF_OTHERS}; {PREPARE}")])
            .env("NAME", name)
            .env("PROGRAM", cairn_program())
            .env("FOLDER", &folder)
            .env("SHARED", &self.root);
        let starter = command.stdin(Stdio::null()).spawn().expect("unshare is part of every system");
        wait::until_true(&format!("{name} is up"), START_DEADLINE, || folder.join("up").exists());
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", starter.id()));
        let first = children.ok().and_then(|children| children.split_whitespace().next()?.parse().ok());
        let first = first.expect("it has started its first process");
        self.machines.insert(name.to_owned(), Machine { starter, first });
        let link = format!(
            "ip link add v-{name} type veth peer name eth0 netns {first}; ip link set v-{name} master switch up"
        );
        here(&link, &folder);
        let up = format!("ip address add {address}/24 dev eth0; ip link set eth0 up");
        self.run(name, &up, STEP_DEADLINE).expect_success();
    }

    /// Runs a shell script on a machine, as root, whatever comes of it.
    ///
    /// # Panics
    /// When there is no such machine.
    #[must_use]
    pub fn run(&self, name: &str, script: &str, deadline: Duration) -> Finished {
        let machine = self.machines.get(name).unwrap_or_else(|| panic!("there is no machine {name}"));
        let mut command = Command::new("nsenter");
        command.args(["--target", &machine.first.to_string(), "--all", "bash", "-c", script]);
        command.env_remove("CAIRN_MASTERS").env("HOSTNAME", name).env("LC_ALL", "C");
        Finished::of(&mut command, deadline)
    }

    /// What the daemons of all machines have said.
    #[must_use]
    pub fn logs(&self) -> String {
        let logs = self.machines.keys().flat_map(|name| fs::read_dir(self.root.join(name).join("lib")));
        let logs = logs.flatten().flatten().map(|entry| entry.path());
        let logs = logs.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
        let tell =
            |path: PathBuf| format!("---- {} ----\n{}", path.display(), fs::read_to_string(&path).unwrap_or_default());
        logs.map(tell).collect::<Vec<_>>().join("\n")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Its first process ends with it, and by that all others. One that has ended already needs neither.
        drop(self.starter.kill());
        drop(self.starter.wait());
    }
}

/// Runs a script where the switch is.
fn here(script: &str, folder: &Path) {
    Finished::of(Command::new("bash").args(["-ec", script]).arg(folder), STEP_DEADLINE).expect_success();
}
