//! Mounts that have lost writes.

use cairn_tests::{ClusterOptions, TwoMounts};

use super::operator::Operator;

const LOSE: &str = r#"
def lose(mount):
    put("doc", b"first")
    handle = os.open(f"{mount}/doc", os.O_WRONLY)
    os.write(handle, b"lost")
    put("doc", b"winner")
    fails_with(errno.ESTALE, os.close, handle)
"#;

#[test]
fn s93_lost_write_degrades_the_health_until_it_is_acknowledged() {
    let Some(mounts) = TwoMounts::start_with(ClusterOptions::small().masters(3)) else { return };
    let (cluster, operator) = (mounts.cluster(), Operator::local(mounts.cluster().cairn(&[])));
    let elect_another = || {
        let elected = cluster.elected();
        cluster.kill(&elected);
        cluster.dev_start(&elected).expect_success();
        operator.run_until_success("cairn ready --redundant");
    };
    operator.store_files();
    operator.run("cairn client acknowledge").says("No lost write");

    // Only the masters remember the loss of a mount that has ended.
    mounts.run(&format!("{LOSE}\nlose(here)\nwith mounted() as brief: lose(brief)"));
    elect_another();
    let advice = operator.wait_for_text("writes_lost", "lost writes: 2");
    operator.run("cairn status --json").says(r#""level":"degraded""#);
    operator.run("cairn status").says("has lost 1 write");
    operator.follow(&advice, "cairn client acknowledge", &[]).says("Acknowledged: the mount");
    operator.assert_healthy();

    // The running mount repeats its report to the next master.
    elect_another();
    cluster.settle();
    operator.run("cairn status --json").says(r#""lost_writes":[]"#);
    operator.assert_healthy();

    mounts.run(&format!("{LOSE}\nlose(here)"));
    operator.wait_for_text("writes_lost", "lost writes: 1");
    operator.run("cairn client acknowledge --json").says(r#""count":2"#);
    operator.assert_healthy();
}
