//! Goal: the commands of the manual work as written.
//!
//! Each file in `manual/scenarios` runs blocks of the pages on simulated machines, and checks their effects.

mod command_lines;
mod page;
mod scenario;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use cairn_tests::binary::{clusters_directory, workspace_root};
use cairn_tests::fuse;
use cairn_tests::simulated_machines::SimulatedMachines;

use crate::s3::script_runner::python_with_clients;
use scenario::{CLIENT, RUN, Step};

/// Time limit for one step on a busy machine.
const DEADLINE: Duration = Duration::from_mins(4);
/// The commands whose output explains a failed step.
const DIAGNOSIS: &str = "set +e; cairn master list; cairn heal status; cairn status; cairn ready --redundant";
const ONE_HOST: &str = "one_host";
const ENCRYPTION: &str = "encryption";
const NEWCOMER: &str = "newcomer";
const THREE_HOSTS: &str = "three_hosts";
const SEPARATE_DAEMONS: &str = "separate_daemons";
/// Pages without a scenario. The first three describe no task on a cluster. `make release-check` tests the container
/// image and the chart. The tests in `s3` and `console` cover the last two pages.
const EXEMPT_PAGES: [&str; 7] =
    ["README.md", "changelog.md", "contributing.md", "container.md", "kubernetes.md", "minio.md", "console.md"];

#[test]
fn pages_work_on_one_host() {
    run_scenario(ONE_HOST);
}

#[test]
fn newcomer_installs_shares_places_undoes_and_restores() {
    run_scenario(NEWCOMER);
}

#[test]
#[ignore = "extends installed_cluster_serves_a_tree_with_each_host_powered_off"]
fn pages_work_on_three_hosts() {
    run_scenario(THREE_HOSTS);
}

#[test]
#[ignore = "extends pages_work_on_one_host"]
fn pages_work_with_separate_daemons() {
    run_scenario(SEPARATE_DAEMONS);
}

#[test]
#[ignore = "extends image_of_an_encrypted_disk_reveals_nothing_and_needs_its_key"]
fn pages_work_with_encryption() {
    if cairn_tests::power_cut_disk::has_fscrypt() {
        run_scenario(ENCRYPTION);
    }
}

#[test]
fn two_hosts_survive_the_loss_of_the_first() {
    run_script(&(read_script("two_hosts").replace("$HOSTS", "a,b") + &read_script("two_hosts_without_quorum")));
}

#[test]
fn two_hosts_survive_the_loss_of_the_second() {
    run_script(&(read_script("two_hosts").replace("$HOSTS", "b,a") + &read_script("two_hosts_with_quorum")));
}

#[test]
fn opening_block_of_every_task_page_is_in_a_scenario() {
    let scenarios = [ONE_HOST, THREE_HOSTS, SEPARATE_DAEMONS, ENCRYPTION, NEWCOMER].map(read_script).concat();
    for path in page::list("fs/docs") {
        let name = path.rsplit('/').next().unwrap();
        let directive = format!("{RUN}{path}");
        let is_run = scenarios.lines().any(|line| line == directive);
        assert!(is_run || EXEMPT_PAGES.contains(&name), "{path} has no test; add `{directive}` to a scenario");
    }
}

fn read_script(name: &str) -> String {
    page::read(&format!("tests/tests/cluster/operations/manual/scenarios/{name}.sh"))
}

/// Returns a machine's address as listed in the manual, or in the machines' `/etc/hosts`.
fn address(machine: &str) -> String {
    match machine.split_at(1) {
        ("m", number) => format!("10.0.0.{number}"),
        ("n", number) => format!("10.0.0.1{number}"),
        _ => {
            let index = [CLIENT, "a", "b", "c", "d", "laptop"].iter().position(|name| *name == machine);
            format!("10.0.0.5{}", index.unwrap_or_else(|| panic!("no machine is named {machine}")))
        }
    }
}

fn run_scenario(name: &str) {
    run_script(&read_script(name));
}

fn run_script(script: &str) {
    let steps = scenario::steps(&scenario::insert_blocks(script, page::read));
    if !fuse::is_usable() {
        return;
    }
    let python = python_with_clients();
    let (programs, source) = (python.parent().unwrap().display(), workspace_root());
    let prelude = format!("PATH='{programs}':$PATH SOURCE='{}'\n{}", source.display(), read_script("prelude"));
    let root = tempfile::Builder::new().prefix("manual-").tempdir_in(clusters_directory()).unwrap();
    SimulatedMachines::with(root.path(), |mut machines| {
        for step in &steps {
            for machine in &step.machines {
                machines.add(machine, &address(machine));
            }
            if catch_unwind(AssertUnwindSafe(|| run_step(&machines, &prelude, step))).is_err() {
                // A step that timed out has no output that names the cause.
                let logs = machines.logs();
                let status = machines.run(&step.machines[0], &format!("{prelude}{DIAGNOSIS}"), DEADLINE);
                panic!("{logs}\nthis step failed:\n{}\n{}{}", step.script, status.text(), status.stderr);
            }
        }
    });
}

/// Runs a step on all its machines, concurrently unless the step is sequential.
fn run_step(machines: &SimulatedMachines, prelude: &str, step: &Step) {
    let run_on = |name: &String| {
        let output = machines.run(name, &format!("{prelude}{}", step.script), DEADLINE);
        assert!(output.succeeded(), "on {name}: {output}");
        for text in &step.expected_output {
            assert!(output.text().contains(text), "the output on {name} lacks {text:?}: {output}");
        }
    };
    std::thread::scope(|scope| {
        for name in &step.machines {
            if step.is_sequential {
                run_on(name);
            } else {
                scope.spawn(move || run_on(name));
            }
        }
    });
}
