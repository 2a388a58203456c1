//! Goal: whoever follows the guide for several hosts gets where it says.

use std::fs;
use std::path::Path;
use std::time::Duration;

use cairn_tests::simulated_machines::SimulatedMachines;
use cairn_tests::{Machine, fuse};

/// For one command of the guide, on a machine that has other work too.
const DEADLINE: Duration = Duration::from_mins(4);
/// How blocks of commands begin.
const FENCE: &str = "```console";

/// A command and the machines that it is for.
#[derive(Debug, PartialEq)]
struct Step {
    machines: Vec<String>,
    script: String,
}

/// The commands of a text: lines of the form `host host# command`, each with the lines behind it up to the next.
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

/// As the guide's first table has it.
fn address(machine: &str) -> String {
    let (kind, number) = machine.split_at(1);
    let tens = match kind {
        "m" => "",
        "n" => "1",
        _ => "2",
    };
    format!("10.0.0.{tens}{number}")
}

#[test]
fn commands_of_the_guide_lead_where_it_says() {
    let _machine = Machine::shared();
    if !fuse::is_usable() {
        return;
    }
    let guide = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../master/OPERATING.md")).unwrap();
    let steps = steps(&guide);
    assert!(steps.len() > 40, "{} steps", steps.len());
    let root = tempfile::Builder::new().prefix("guide-").tempdir_in(cairn_tests::binary::profile_directory()).unwrap();
    SimulatedMachines::with(root.path(), |mut machines| {
        for Step { machines: names, script } in &steps {
            for name in names {
                machines.add(name, &address(name));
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
fn steps_are_read_with_their_hosts_and_further_lines() {
    let text = "a\n```console\nm1 m2# cat <<END\nid = 1\nEND\nc1# ls\n```\n```\nm1# no\n```\n";
    let step = |machines: &[&str], script: &str| Step {
        machines: machines.iter().map(|name| (*name).to_owned()).collect(),
        script: script.to_owned(),
    };
    assert_eq!(steps(text), [step(&["m1", "m2"], "cat <<END\nid = 1\nEND"), step(&["c1"], "ls")]);
}
