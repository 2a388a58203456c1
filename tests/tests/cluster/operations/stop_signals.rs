//! Goal: a daemon that receives a stop signal always exits with the documented code.

use std::time::Duration;

use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::wait;
use nix::sys::signal::Signal;

const MASTER: &str = "master-1";
/// Enough rounds to detect a shutdown race that occurs in one run in three.
const ROUNDS: usize = 20;
const START_DEADLINE: Duration = Duration::from_secs(20);
/// Exit code after a second stop signal.
const FORCED_EXIT_CODE: i32 = 130;

/// Sends the signals to a running master, `ROUNDS` times. Returns the exit codes, with `None` if a signal killed it.
fn exit_codes(signals: &[Signal]) -> Vec<Option<i32>> {
    let mut cluster = BareCluster::with_masters(1, "1+0", DaemonMode::Cairn);
    let stop = |round: usize| {
        cluster.start(MASTER);
        let serves = || cluster.read_log(MASTER).matches("master started").count() == round;
        wait::until_true("the master has started", START_DEADLINE, serves);
        let process = cluster.process(MASTER).unwrap_or_else(|| panic!("{}", cluster.log_tails()));
        for signal in signals {
            process.signal(*signal);
        }
        cluster.wait_end(MASTER).code()
    };
    (1..=ROUNDS).map(stop).collect()
}

#[test]
fn master_exits_with_0_on_sigterm() {
    assert_eq!(exit_codes(&[Signal::SIGTERM]), [Some(0); ROUNDS]);
}

#[test]
#[ignore = "extends master_exits_with_0_on_sigterm"]
fn master_exits_with_130_on_a_second_signal() {
    let codes = exit_codes(&[Signal::SIGTERM, Signal::SIGINT]);
    // The code is 0 if the graceful shutdown finished before the second signal arrived.
    assert!(codes.iter().all(|code| matches!(code, Some(0 | FORCED_EXIT_CODE))), "{codes:?}");
    assert!(codes.contains(&Some(FORCED_EXIT_CODE)), "the second signal never arrived before the exit");
}
