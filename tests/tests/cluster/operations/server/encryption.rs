//! Encryption at rest, on ext4 images.

use std::fs;
use std::process::Command;

use cairn_tests::binary::clusters_directory;
use cairn_tests::blob_load::BlobLoad;
use cairn_tests::power_cut_disk::{PowerCutDisk, ProcessState, has_fscrypt};
use cairn_tests::private_network::in_private_network;
use cairn_tests::scale::sized;
use cairn_tests::{CommandOutput, ForegroundDaemon};
use rand::RngExt;

use super::{DEADLINE, Hosts};
use crate::s3::script_runner::python_with_clients;

const MOUNT: &str = "mount -o loop /tmp/image /mnt/disk1";
const ENABLE: &str = "umount /mnt/disk1; rm /tmp/image; mkfs.ext4 -q -O encrypt /tmp/image 1G";
const READY: &str = "cairn ready --wait --timeout 150s";
const REQUIRE: &str = "cairn settings set --encryption required";
/// Stores an S3 secret, and files that are inline, in a node's log and in its bulk tables. Lists the texts to find
/// in `/tmp/secrets`. Random bytes around them prevent compression.
const STORE_SECRETS: &str = "cairn access-key create app --administrator --s3 >/tmp/app.env
    . /tmp/app.env; printf '%s\\n' $AWS_SECRET_ACCESS_KEY confidential-name >/tmp/secrets
    for size in 1K 100K 9M; do
        { head -c 99 /dev/urandom; openssl rand -hex 12 | tee -a /tmp/secrets; head -c $size /dev/urandom; } >/tmp/$size
        cairn put /tmp/$size confidential-name-$size
    done";

/// Runs `test` on a host whose first disk is an image without the feature `encrypt`.
fn with_image(test: impl FnOnce(&Hosts) + Send) {
    if has_fscrypt() {
        Hosts::with(1, |hosts| {
            hosts.set_masters(1, "127.0.0.1:7001");
            hosts.run(1, &format!("truncate -s 1G /tmp/image; mkfs.ext4 -q /tmp/image; {MOUNT}"));
            hosts.run(1, "openssl rand -hex 64 >/tmp/key; openssl rand -hex 64 >/tmp/other");
            test(hosts);
        });
    }
}

impl Hosts {
    /// Stops the server, unmounts its disk, and searches the raw image.
    #[track_caller]
    fn assert_secrets_in_image(&self, expected: usize) {
        self.run(1, "systemctl stop cairn-server; umount /mnt/disk1");
        let search =
            "while read -r text; do grep -lF -e $text /tmp/image || [ $? = 1 ]; done </tmp/secrets >/tmp/found";
        self.run(1, &format!("{search}; cat /tmp/found; [ $(wc -l </tmp/found) = {expected} ]"));
    }

    #[track_caller]
    fn fails_with(&self, command: &str, cause: &str) {
        self.run(
            1,
            &format!("if {command} &>/tmp/output; then exit 1; fi; cat /tmp/output; grep '{cause}' /tmp/output"),
        );
    }
}

#[test]
fn image_of_an_unencrypted_disk_reveals_everything() {
    with_image(|hosts| {
        hosts.run(1, &format!("cairn server install /mnt/disk1; {READY}; {STORE_SECRETS}"));
        hosts.fails_with(REQUIRE, "are not encrypted: master .*, node disk1");
        hosts.assert_secrets_in_image(5);
    });
}

#[test]
fn image_of_an_encrypted_disk_reveals_nothing_and_needs_its_key() {
    with_image(|hosts| {
        let install = "cairn server install --s3 --encryption-key /tmp/key /mnt/disk1";
        hosts.fails_with(install, "run: tune2fs -O encrypt /dev/loop");
        hosts.run(1, &format!("{ENABLE}; {MOUNT}; {install}; {READY}; {STORE_SECRETS}"));
        hosts.run(1, "[ $(stat -c %U:%a /etc/cairn/encryption.key) = cairn:600 ]");
        let (python, script) = (python_with_clients(), include_str!("encryption.py"));
        hosts.run(1, &format!("set -a; . /tmp/app.env; '{}' - <<'END'\n{script}END", python.display()));
        hosts.run(1, "cairn status >/tmp/status; grep 'Encryption required; 2 of 2' /tmp/status");
        hosts.run(1, "[ $(grep -cE ' fscrypt( +/mnt/disk1.*)?$' /tmp/status) = 2 ]");
        refuse_unencrypted_daemons(hosts);
        hosts.run(1, "[ \"$(ls -A /mnt/disk1 | xargs)\" = 'cairn-encrypted lost+found' ]");
        hosts.assert_secrets_in_image(0);

        hosts.run(1, MOUNT);
        for (arguments, code, cause) in [
            ("", 2, "is encrypted, but no key is given"),
            ("--encryption-key /tmp/other", 2, "a key that is not in /tmp/other"),
            ("--encryption-key /tmp/absent", 1, "cannot read the encryption key"),
            ("replace-disk", 2, "is encrypted"),
            ("install --encryption-key /tmp/other", 2, "has a key that /tmp/other lacks"),
        ] {
            hosts.refuses(1, &format!("{arguments} /mnt/disk1"), code, cause);
        }
        hosts.run(1, "cat /tmp/other /tmp/key >/etc/cairn/encryption.key; systemctl start cairn-server");
        hosts.run(1, READY);
        hosts.run(1, "for size in 1K 100K 9M; do cairn cat confidential-name-$size | cmp - /tmp/$size; done");
    });
}

fn refuse_unencrypted_daemons(hosts: &Hosts) {
    hosts.run(
        1,
        r#"mount -t tmpfs plain /mnt/disk2; cd /mnt/disk2
        printf '%s\n' 'name="plain"' 'dir="n"' 'listen="127.0.0.1:8001"' 'masters=["127.0.0.1:7001"]' >node.toml
        printf '%s\n' id=9 {name,dir}'="m"' {listen,address}'="127.0.0.1:8002"' 'join=["127.0.0.1:7001"]' >master.toml
        for role in node master; do echo "credentials='/etc/cairn/security/$role.pem'" >>$role.toml; done
        cairn master --config master.toml &>/var/lib/plain.log </dev/null & echo $! >/tmp/plain"#,
    );
    hosts.fails_with("cairn node --config /mnt/disk2/node.toml", "the cluster requires encryption");
    hosts.wait_until(1, "cairn master add 127.0.0.1:8002 2>&1 | grep 'the cluster requires encryption'");
    hosts.run(1, "kill $(</tmp/plain)");
}

#[test]
fn useless_encryption_keys_and_unsupported_disks_are_refused_before_a_disk_is_changed() {
    with_image(|hosts| {
        hosts.run(1, &format!("{ENABLE}; {MOUNT}; mount -t tmpfs plain /mnt/disk2"));
        hosts.run(1, "cp /tmp/key /mnt/disk1/lost+found; echo password >/tmp/password");
        for (arguments, cause) in [
            ("/tmp/key /mnt/disk2", "set up LUKS"),
            ("/tmp/password", "is not an encryption key"),
            ("/dev/urandom", "is not an encryption key"),
            ("/mnt/disk1/lost+found/key", "is on the same disk"),
        ] {
            hosts.refuses(1, &format!("/mnt/disk1 --encryption-key {arguments}"), 2, cause);
        }
        hosts.run(1, "[ $(ls -A /mnt/disk1) = lost+found ]");
    });
}

#[test]
fn damaged_encrypted_disk_does_not_keep_the_others_down() {
    with_image(|hosts| {
        let start = "start --encryption-key /tmp/key /mnt/disk1/{1..3}";
        hosts.run(1, &format!("{ENABLE}; {MOUNT}; {start}"));
        hosts.wait_for_log(1, "1 host, 3 disks, 3 masters");
        // The copy of an encrypted directory is not encrypted.
        hosts.run(1, "stop; cd /mnt/disk1; mv 3 original; cp -a original 3");
        hosts.run(1, &format!("iconv -t UTF-16 /tmp/key >/tmp/wide; mv /tmp/wide /tmp/key; {start}"));
        hosts.wait_for_log(1, "cannot start disk3: fscrypt does not cover");
        hosts.wait_until(1, "active 2");
        hosts.run(1, "cd /mnt/disk1; mv 3 copy; mv original 3");
        hosts.wait_until(1, "active 3");
    });
}

/// Each cut also removes the key from the kernel. The only disk has no redundancy.
#[test]
fn acknowledged_blobs_survive_power_cuts_of_an_encrypted_disk() {
    if !has_fscrypt() {
        return;
    }
    in_private_network(|| {
        let root = tempfile::Builder::new().prefix("server-").tempdir_in(clusters_directory()).unwrap();
        let (disk, key) = (PowerCutDisk::new(&root.path().join("disk")), root.path().join("key"));
        disk.unmount();
        let mut enable = Command::new("tune2fs");
        CommandOutput::run(enable.args(["-O", "encrypt"]).arg(root.path().join("disk.img")), DEADLINE).expect_success();
        disk.mount();
        fs::write(&key, rand::random::<[u8; 64]>()).unwrap();
        let arguments = ["server", "--encryption-key", key.to_str().unwrap(), disk.path().to_str().unwrap()];
        let start = || ForegroundDaemon::start(&arguments, &root.path().join("server.log"));
        let (masters, mut server) = (vec!["127.0.0.1:7001".to_owned()], start());
        for state in [ProcessState::Stopped, ProcessState::Running].into_iter().cycle().take(sized(1, 10)) {
            let load = BlobLoad::start(masters.clone());
            load.run_until(rand::rng().random_range(40..160));
            let before = load.committed();
            disk.cut(&[vec![server.process()], server.process().children()].concat(), state);
            let after = load.abandon();
            assert!(fs::read_dir(disk.path().join("cairn-encrypted")).unwrap().count() > 0);
            assert!(!disk.path().join("cairn-encrypted/node").exists(), "inconclusive: the disk is not locked");
            server = start();
            let read = if state == ProcessState::Running { before } else { after }.read_all(&masters, DEADLINE);
            read.unwrap_or_else(|missing| panic!("{missing}\n{}", server.read_log()));
        }
    });
}
