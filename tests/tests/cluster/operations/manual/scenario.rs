//! Parses scenarios, which are shell scripts with these directives:
//!
//! - `# On a, b and c:` starts a step, which is one shell on each of the machines. The pages use this line too.
//!   With the remark `in the same shell` after the colon, it continues the previous step. With
//!   `one at a time`, the machines run it in turn.
//! - `# Run PAGE` starts a step on the client with the page's opening block. The lines that follow continue the block's
//!   last step. `# Run PAGE: HEADING` does the same with the `sh` blocks of a section.
//! - `# Administer from HOST` makes that host take the client's place in the following `# Run` lines.
//! - `# Expect TEXT` requires the text in the standard output of the step.

use super::page;

/// The machine that runs the commands for which a page names no host.
pub(super) const CLIENT: &str = "client";
pub(super) const RUN: &str = "# Run ";
const ADMINISTER_FROM: &str = "# Administer from ";

/// Commands and the machines on which they run.
#[derive(Debug, Default)]
pub(super) struct Step {
    pub(super) machines: Vec<String>,
    pub(super) is_sequential: bool,
    pub(super) script: String,
    pub(super) expected_output: Vec<String>,
}

/// Replaces each `# Run` line with the blocks that it names. Panics if there are none.
pub(super) fn insert_blocks(scenario: &str, read_page: impl Fn(&str) -> String) -> String {
    let (mut parts, mut machine) = (Vec::new(), CLIENT);
    for line in scenario.lines() {
        machine = line.strip_prefix(ADMINISTER_FROM).unwrap_or(machine);
        let Some(section) = line.strip_prefix(RUN) else {
            parts.push(line.to_owned());
            continue;
        };
        let (name, heading) = section.split_once(": ").unwrap_or((section, ""));
        let mut blocks = page::blocks(&read_page(name));
        blocks.retain(|block| block.heading == heading && block.language == "sh");
        assert!(!blocks.is_empty(), "no sh block is at the start of {section}");
        parts.extend(blocks.iter().map(|block| format!("# On {machine}:\n{}", block.text)));
    }
    parts.join("\n")
}

/// Splits a script at its `# On` lines.
pub(super) fn steps(script: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in script.lines() {
        if let Some((names, remark)) = line.strip_prefix("# On ").and_then(|rest| rest.split_once(':')) {
            let names = names.split([',', ' ']).filter(|word| !["", "and", "the"].contains(word));
            let machines: Vec<String> = names.map(str::to_owned).collect();
            steps.retain(|step| !step.script.is_empty() || !step.expected_output.is_empty());
            if remark == " in the same shell" {
                assert_eq!(steps.last().map(|step| &step.machines), Some(&machines), "{line}");
            } else {
                steps.push(Step { machines, is_sequential: remark == " one at a time", ..Step::default() });
            }
        } else if let Some(text) = line.strip_prefix("# Expect ") {
            steps.last_mut().expect("no step has started").expected_output.push(text.to_owned());
        } else if !line.is_empty() && !line.starts_with('#') {
            // `set -e` ignores a failure on the left of `&&`.
            let ending = if line.contains(" && ") && !line.ends_with('\\') { "\n(exit $?)\n" } else { "\n" };
            steps.last_mut().expect("no step has started").script.extend([line, ending]);
        }
    }
    steps
}

#[test]
fn blocks_become_steps_on_their_machines() {
    let text = "# Title\n```sh\nls\n```\n## Next\n```toml\nid = 1\n```\n```sh\n# On a, b and c: remark\ncd && id\n```";
    let found = steps(&insert_blocks("# Run page\npwd\n# Run page: Next\n# Expect root", |_| text.to_owned()));
    assert_eq!(found.len(), 2);
    assert_eq!(found[0].machines, [CLIENT]);
    assert_eq!(found[0].script, "ls\npwd\n");
    assert_eq!(found[1].machines, ["a", "b", "c"]);
    assert_eq!(found[1].script, "cd && id\n(exit $?)\n");
    assert_eq!(found[1].expected_output, ["root"]);
}

#[test]
fn host_takes_the_place_of_the_client_and_hosts_take_turns() {
    let text = "# Title\n```sh\nls\n# On b and c: one at a time\npwd\n```";
    let found = steps(&insert_blocks("# Administer from a\n# Run page", |_| text.to_owned()));
    let found: Vec<_> = found.iter().map(|step| (step.machines.join(","), step.is_sequential)).collect();
    assert_eq!(found, [("a".to_owned(), false), ("b,c".to_owned(), true)]);
}

#[test]
#[should_panic(expected = "no sh block is at the start of page")]
fn page_must_open_with_commands() {
    insert_blocks("# Run page", |_| "# Title\n## Later\n```sh\nls\n```".to_owned());
}
