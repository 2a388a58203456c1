//! Layouts and other settings that do not fit the cluster.

use std::fs;
use std::path::Path;

use cairn_tests::power_cut_disk::{PowerCutDisk, has_fscrypt};

use super::daemons::{MASTERS, configure, follower, start};
use super::operator::Operator;

/// Adds a key to the file system `disk`, and creates the encrypted directories that the arguments name.
const ENCRYPT: &str = "
import fcntl, os, struct, sys
ADD_KEY, SET_POLICY = 0xC0506617, 0x800C6613
key = bytearray(struct.pack('II32sI36x', 2, 0, b'', 64) + os.urandom(64))
fcntl.ioctl(os.open('disk', os.O_RDONLY), ADD_KEY, key)
for name in sys.argv[1:]:
    os.mkdir('disk/' + name)
    fcntl.ioctl(os.open('disk/' + name, os.O_RDONLY), SET_POLICY, bytes([2, 1, 4, 3, 0, 0, 0, 0]) + bytes(key[8:24]))
";

#[test]
fn files_without_code_chunks_are_recoded() {
    let mut cluster = configure(2, "1+0");
    let operator = start(&mut cluster);
    let advice = operator.wait_for("no_code_chunks");
    operator.follow(&advice, "cairn settings set", &[("N+M", "1+1")]);
    operator.follow(&operator.wait_for("files_exposed"), "cairn recode", &[]);
    operator.follow(&advice, "cairn recode", &[]);
    operator.assert_healthy();

    operator.store("chosen", 700_000, "--layout 2+0");
    let advice = operator.wait_for_text("no_spare_chunk", "a layout that you chose");
    operator.follow(&advice, "cairn recode PATTERN", &[("PATTERN", "chosen"), ("N+M", "1+1")]);
    operator.assert_healthy();
}

#[test]
fn layout_with_too_many_chunks_is_narrowed() {
    let mut cluster = configure(2, "2+1");
    cluster.start_all();
    let operator = Operator::local(cluster.cairn(&[]));
    let advice = operator.wait_for_text("too_few_nodes", "2 available");
    operator.follow(&advice, "cairn settings set", &[("N+M", "1+1")]);
    operator.store_files();
    operator.assert_healthy();
}

#[test]
fn failing_backups_degrade_the_health_until_one_succeeds() {
    let mut cluster = configure(2, "1+1");
    let dir = cluster.root().join("blocked");
    fs::write(&dir, "").unwrap();
    let backup: toml::Table = format!("dir = '{}'\nevery = '1s'", dir.display()).parse().unwrap();
    for name in MASTERS {
        cluster.configure(name, "backup", backup.clone());
    }
    let operator = start(&mut cluster);
    let advice = operator.wait_for_text("job_failing", "automatic backup");
    operator.follow(&advice, "cairn status", &[]).says("blocked");
    let status: serde_json::Value = cluster.run(&["status", "--json"]).expect_success().json();
    assert_eq!(status["failing_jobs"][0]["job"], "automatic backup");
    assert!(status["failing_jobs"][0]["cause"].to_string().contains("blocked"), "{status}");
    advice.says("check that backup.dir of the elected master is writable");
    fs::remove_file(&dir).unwrap();
    operator.assert_healthy();
}

#[test]
fn master_on_an_unencrypted_disk_is_moved_back_or_accepted() {
    if !has_fscrypt() {
        return;
    }
    let configured = configure(2, "1+1");
    let disk = PowerCutDisk::new(&configured.disk());
    let setup = Operator::local(configured.cairn(&[]));
    disk.unmount();
    setup.run("tune2fs -O encrypt disk.img");
    disk.mount();
    setup.run(&format!("python3 -I - {} <<'END'{ENCRYPT}END", configured.names().join(" ")));
    let mut cluster = configured;
    let operator = start(&mut cluster);
    operator.run_until_success("cairn settings set --encryption required");

    let moved = follower(&cluster);
    let (encrypted, plain) = (cluster.data(&moved), cluster.root().join("plain"));
    let mut move_data = |from: &Path, to: &Path| {
        cluster.kill(&moved);
        operator.run(&format!("mkdir -p '{1}'; mv '{0}'/* '{1}'", from.display(), to.display()));
        cluster.configure(&moved, "dir", to.to_str().unwrap());
        cluster.start(&moved);
    };
    move_data(&encrypted, &plain);
    operator.wait_for("unencrypted").says("replace their disks with encrypted ones");
    move_data(&plain, &encrypted);
    operator.assert_healthy();
    move_data(&encrypted, &plain);
    operator.follow(&operator.wait_for("unencrypted"), "cairn settings set", &[]);
    operator.assert_healthy();
    for name in cluster.names() {
        cluster.kill(&name);
    }
    drop(disk);
}
