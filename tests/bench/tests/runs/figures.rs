//! Goal: `make figures` publishes what was measured, and the chart agrees with `BENCHMARKS.md`.

use std::process::Command;

use cairn_tests::{COMMAND_DEADLINE, CommandOutput};

#[test]
fn figures_script_passes_its_tests() {
    let mut python = Command::new("python3");
    python.args(["-B", "figures/test_figures.py"]);
    CommandOutput::run(&mut python, COMMAND_DEADLINE).expect_success();
}
