//! Goal: `journalctl -p` can select a daemon's log lines by their level.

use std::fs;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, tools};

#[test]
fn lines_have_priorities_only_in_the_journal() {
    let cluster = BareCluster::with_masters(1, "1+0", DaemonMode::Cairn);
    // This master warns of its log, and then exits with an error.
    let log = cluster.data("master-1").join("log");
    fs::create_dir_all(&log).unwrap();
    fs::write(log.join("CURRENT"), "damaged").unwrap();
    let [journal, file] = ["journal", "file"].map(|output| {
        let master = format!("'{}' master --config master-1.toml", cairn_binary().display());
        let script = format!("touch journal; JOURNAL_STREAM=$(stat -c %d:%i journal) {master} 2> {output}");
        assert!(!tools::shell(&script, cluster.root(), COMMAND_DEADLINE).succeeded());
        fs::read_to_string(cluster.root().join(output)).unwrap()
    });
    assert!(journal.lines().any(|line| line.starts_with("<4>") && line.contains("WARN")), "{journal}");
    assert!(journal.lines().last().unwrap().starts_with("<3>cairn"), "{journal}");
    assert!(!file.lines().any(|line| line.starts_with('<')), "{file}");
}
