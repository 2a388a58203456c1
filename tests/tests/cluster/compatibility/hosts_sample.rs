//! The checks of the three killed hosts in format 6 and later. `formats/6/README.md` describes them.

use cairn_tests::CommandOutput;
use cairn_tests::binary::clusters_directory;
use cairn_tests::simulated_machines::SimulatedMachines;
use cairn_tests::tools::BULK_DEADLINE;
use serde_json::{Value, json};

use super::locked_sample::{LOCKED, recorded_hash};
use super::samples::{Samples, lines};

const HOSTS: [(&str, &str); 3] = [("a", "10.77.0.1"), ("b", "10.77.0.2"), ("c", "10.77.0.3")];
/// Gives each disk a file system of its own, and starts the server on them.
const START: &str = "set -e
    for disk in disk1 disk2; do
        mkdir /mnt/$disk; mount -t tmpfs -o size=2G $disk /mnt/$disk; cp -a /srv/$HOSTNAME/$disk /mnt
    done
    cairn server --insecure --hosts 10.77.0.1,10.77.0.2,10.77.0.3 /mnt/disk{1,2} \
        >/var/lib/server.log 2>&1 </dev/null &";
const MASTERS: &str = "10.77.0.1:7001,10.77.0.2:7001,10.77.0.3:7001";
const LOCKED_KEY: &str = "vault/locked";

impl Samples {
    /// Starts the sample `hosts`, and checks its files, its locked versions and the undo of a command.
    pub(super) fn check_hosts(self) {
        let root = tempfile::tempdir_in(clusters_directory()).unwrap();
        SimulatedMachines::with(root.path(), |mut machines| {
            self.unpack("hosts", &root.path().join("srv"));
            for (name, address) in HOSTS {
                machines.add(name, address);
                machines.run(name, START, BULK_DEADLINE).expect_success();
            }
            let cairn = |arguments: &str| {
                machines.run("a", &format!("CAIRN_MASTERS={MASTERS} cairn {arguments}"), BULK_DEADLINE)
            };
            let ready = cairn("ready --wait --redundant --timeout 150s");
            assert!(ready.succeeded(), "{ready}\n{}", machines.logs());

            assert!(cairn("cat last").expect_success().text() == lines("last", 4_000_000), "`last` has other contents");
            let recorded: Value = serde_json::from_str(&self.recorded("hosts.json")).unwrap();
            assert_eq!(locked_versions(cairn), recorded["versions"]);
            assert_deletion_is_undone(cairn, &recorded["changes"]);
            cairn("fsck --deep").expect_success();
        });
    }
}

/// Tries to delete each version of the locked key, and then describes it.
fn locked_versions(cairn: impl Fn(&str) -> CommandOutput) -> Value {
    let describe = |version: Value| {
        let target = format!("{LOCKED_KEY} --version-id {}", version["version_id"]);
        let refused = cairn(&format!("rm {target} --yes")).expect_code(LOCKED);
        assert!(refused.stderr.contains("the version is locked"), "{refused}");
        let hash = recorded_hash(&cairn(&format!("cat {target}")).expect_success().stdout);
        json!([version["key"], version["version_id"], version["created_at"], version["locked"], hash])
    };
    let listing = cairn(&format!("versions {LOCKED_KEY} --ids --json")).expect_success();
    listing.json_lines().into_iter().map(describe).collect()
}

fn assert_deletion_is_undone(cairn: impl Fn(&str) -> CommandOutput, recorded: &Value) {
    let changes: Vec<Value> = cairn("changes project/ --json").expect_success().json_lines();
    let describe = |change: &Value| {
        let [user, program] = ["user", "program"].map(|field| &change["origin"][field]);
        json!([change["after"], user, program, change["created"], change["overwritten"], change["deleted"]])
    };
    assert_eq!(&changes.iter().map(describe).collect::<Value>(), recorded);

    let listing: Vec<Value> = cairn("undo project --all --json").json_lines();
    let deletion =
        listing[0]["changes"].as_array().unwrap().iter().find(|change| change["origin"]["program"] == "rm").unwrap();
    cairn(&format!("undo project --change {} --yes", deletion["change"])).expect_success();
    for number in 1..=5 {
        let contents = cairn(&format!("cat project/src/{number}.c")).expect_success().text();
        assert!(contents == lines(&format!("source {number}"), 3000 * number), "{number}.c has other contents");
    }
}
