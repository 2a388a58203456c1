//! Goal: the commands of the operating guide work as written on several hosts.

use std::fs;
use std::path::Path;
use std::time::Duration;

use cairn_tests::fuse;
use cairn_tests::simulated_machines::SimulatedMachines;

/// Time limit for one command of the guide on a busy machine.
const DEADLINE: Duration = Duration::from_mins(4);
/// Opening line of a block of commands.
const FENCE: &str = "```console";

/// A command and the machines on which it runs.
#[derive(Debug, PartialEq)]
struct Step {
    machines: Vec<String>,
    script: String,
}

/// Parses the commands of a guide. Each starts with a line `host host# command` and extends to the next such line.
fn steps(text: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut is_block = false;
    for line in text.lines() {
        if line.starts_with("```") {
            is_block = line == FENCE;
            continue;
        }
        if !is_block {
            continue;
        }
        let is_host = |word: &str| word.len() == 2 && word.ends_with(|last: char| last.is_ascii_digit());
        if let Some((hosts, command)) = line.split_once("# ").filter(|(hosts, _)| hosts.split(' ').all(is_host)) {
            steps.push(Step { machines: hosts.split(' ').map(str::to_owned).collect(), script: command.to_owned() });
        } else {
            let step = steps.last_mut().expect("a block begins with a command");
            step.script = format!("{}\n{line}", step.script);
        }
    }
    steps
}

/// Returns a machine's address as listed in the guide, or in the machines' `/etc/hosts`.
fn address(machine: &str) -> String {
    let (kind, number) = machine.split_at(1);
    let tens = match kind {
        "m" => "",
        "n" => "1",
        "h" => "3",
        _ => "2",
    };
    format!("10.0.0.{tens}{number}")
}

/// Returns a script for the mounting of disks that the guide describes before `command`.
fn hardware_change_before(command: &str) -> Option<&'static str> {
    match command {
        "chown cairn /mnt/disk1" => {
            Some("mv /mnt/disk1 /mnt/failed && mkdir /mnt/disk1 && mount -t tmpfs disk /mnt/disk1")
        }
        _ => command.starts_with("cairn server install").then_some("mkdir -p /mnt/disk{1..5}"),
    }
}

#[test]
fn guide_commands_succeed() {
    run_guide(&['m', 'n', 'c'], 40);
}

#[test]
fn server_commands_of_the_guide_succeed() {
    run_guide(&['h', 'w'], 15);
}

/// Runs the more than `min_steps` commands of the machines whose names begin with one of `kinds`.
fn run_guide(kinds: &[char], min_steps: usize) {
    if !fuse::is_usable() {
        return;
    }
    let guide = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../master/OPERATING.md")).unwrap();
    let mut steps = steps(&guide);
    steps.retain(|step| step.machines[0].starts_with(kinds));
    assert!(steps.len() > min_steps, "{} steps", steps.len());
    let root = tempfile::Builder::new().prefix("guide-").tempdir_in(cairn_tests::binary::clusters_directory()).unwrap();
    SimulatedMachines::with(root.path(), |mut machines| {
        for Step { machines: names, script } in &steps {
            for name in names {
                machines.add(name, &address(name));
                if let Some(change) = hardware_change_before(script) {
                    machines.run(name, change, DEADLINE).expect_success();
                }
            }
            std::thread::scope(|scope| {
                for name in names {
                    let machines = &machines;
                    scope.spawn(move || {
                        let finished = machines.run(name, script, DEADLINE);
                        assert!(finished.succeeded(), "{name}# {script}\n{finished}\n{}", machines.logs());
                    });
                }
            });
        }
    });
}

#[test]
fn steps_are_parsed_with_hosts_and_continuation_lines() {
    let text = "a\n```console\nm1 m2# cat <<END\nid = 1\nEND\nc1# ls\n```\n```\nm1# no\n```\n";
    let step = |machines: &[&str], script: &str| Step {
        machines: machines.iter().map(|name| (*name).to_owned()).collect(),
        script: script.to_owned(),
    };
    assert_eq!(steps(text), [step(&["m1", "m2"], "cat <<END\nid = 1\nEND"), step(&["c1"], "ls")]);
}
