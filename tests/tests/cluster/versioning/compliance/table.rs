//! Reads `requests.txt`, and sends its rows.

use std::fs;
use std::process::Command;

use cairn_tests::binary::workspace_root;
use cairn_tests::s3_client::S3Error;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput};

use super::rpcs;
use super::vault::{Target, Vault};

const TABLE: &str = "tests/tests/cluster/versioning/compliance/requests.txt";
/// Closes the descriptors of `rw` explicitly, so that a failed commit fails the script.
const SCRIPT: &str = "
import ctypes, fcntl, mmap, os, sys
opened = []
def rw(path: str, flags: int = 0) -> int:
    opened.append(os.open(path, os.O_RDWR | flags))
    return opened[-1]
def libc(name: str, *arguments: object) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        sys.exit(os.strerror(ctypes.get_errno()))
exec(sys.argv[1])
for descriptor in opened:
    os.fsync(descriptor)
    os.close(descriptor)
";

pub(super) struct Row {
    operations: &'static str,
    request: &'static str,
    results: &'static str,
}

pub(super) fn rows() -> Vec<Row> {
    let text = fs::read_to_string(workspace_root().join(TABLE)).unwrap().replace("\n    ", " ");
    let text: &'static str = text.leak();
    let parse = |line: &'static str| match line.split(" | ").map(str::trim).collect::<Vec<_>>()[..] {
        [operations, request, results] => Row { operations, request, results },
        _ => panic!("this row does not have three columns: {line}"),
    };
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse).collect()
}

impl Row {
    pub(super) fn operations(&self) -> Vec<&'static str> {
        self.operations.split(", ").collect()
    }

    pub(super) fn is_exemption(&self) -> bool {
        self.request == "exempt"
    }

    pub(super) fn needs_dead_node(&self) -> bool {
        self.request.contains("$DEAD")
    }

    /// Sends the request at each target that it can name. Returns the results that the row does not allow.
    pub(super) fn send(&self, vault: &mut Vault, is_sound: bool) -> Vec<String> {
        let mut targets = vault.targets.clone();
        if !self.request.contains("$ID") {
            targets.retain(|target| target.is_current);
            targets.truncate(if self.request.contains("$KEY") { usize::MAX } else { 1 });
        }
        let mut surprises = Vec::new();
        for target in &targets {
            for outcome in self.send_at(vault, target) {
                let line =
                    format!("{} | {} | {} {}: {outcome:?}", self.operations, self.request, target.key, target.id);
                println!("{line}");
                let is_expected = self.results.split(" or ").any(|result| match &outcome {
                    Ok(()) => result == "ok",
                    Err(error) => !is_sound || (result != "ok" && error.contains(result)),
                });
                surprises.extend((!is_expected).then_some(line));
            }
        }
        surprises
    }

    fn send_at(&self, vault: &mut Vault, target: &Target) -> Vec<Result<(), String>> {
        if self.operations.contains('/') {
            let send = |rpc: &str| rpcs::send(&vault.connection, rpc, self.request, target);
            return self.operations().into_iter().flat_map(send).collect();
        }
        let request = expand(self.request, vault, target);
        vec![if self.operations.starts_with("fuse ") {
            call_mount(vault, &request)
        } else if self.operations.starts_with(char::is_uppercase) {
            call_gateway(vault, request.leak(), target).map_err(|error| error.to_string())
        } else {
            let run = |line: &str| outcome_of(vault.cluster.run(&line.split(' ').collect::<Vec<_>>()));
            request.split("; ").try_for_each(|line| run(&with_change(vault, line)))
        }]
    }
}

/// Replaces `$CHANGE` with the number of the change that the same undo previews.
fn with_change(vault: &Vault, line: &str) -> String {
    let Some((start, _)) = line.split_once(" --change $CHANGE") else { return line.to_owned() };
    let arguments: Vec<&str> = start.split(' ').chain(["--json"]).collect();
    let preview: Vec<serde_json::Value> = vault.cluster.run(&arguments).json_lines();
    line.replace("$CHANGE", &preview[0]["change"].to_string())
}

fn expand(request: &str, vault: &Vault, target: &Target) -> String {
    let received = |name: &'static str| vault.variables.get(&(target.key, name)).map_or("none", String::as_str);
    let earlier = vault.earlier_date();
    let values = [
        ("$KEY", target.key),
        ("$NAME", target.key.split_once('/').unwrap().1),
        ("$ID", target.id.as_str()),
        ("$EARLIER", earlier.as_str()),
        ("$MASTER", vault.cluster.masters()),
        ("$DEAD", "node-1"),
        ("$UPLOAD", received("UploadId")),
        ("$ETAG", received("ETag")),
    ];
    values.into_iter().fold(request.to_owned(), |text, (name, value)| text.replace(name, value))
}

fn outcome_of(output: CommandOutput) -> Result<(), String> {
    if output.succeeded() { Ok(()) } else { Err(output.stderr + &String::from_utf8_lossy(&output.stdout)) }
}

fn call_mount(vault: &Vault, statement: &str) -> Result<(), String> {
    let before = vault.synchronize_mount();
    let mut python = Command::new("python3");
    python.args(["-IS", "-c", SCRIPT, statement]).current_dir(vault.cluster.mount_path());
    let outcome = outcome_of(CommandOutput::run(&mut python, COMMAND_DEADLINE));
    outcome.and(before.and(vault.synchronize_mount()).map_err(|error| error.to_string()))
}

fn call_gateway(vault: &mut Vault, request: &'static str, target: &Target) -> Result<(), S3Error> {
    let (head, body) = request.split_at(request.find(['<', '{']).unwrap_or(request.len()));
    let words: Vec<&'static str> = head.split_whitespace().collect();
    let (path, query) = words[1].split_once('?').unwrap_or((words[1], ""));
    if words[0] == "FORM" {
        return vault.s3.post_form(path, &[], body.as_bytes()).map(drop);
    }
    let query: Vec<_> = query.split_terminator('&').map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect();
    let headers: Vec<_> = words[2..].iter().copied().map(|header| header.split_once(':').unwrap()).collect();
    let reply = vault.s3.request(words[0], path, &query, &headers, body.replace("> <", "><").as_bytes())?;
    for name in ["UploadId", "ETag"] {
        vault.variables.extend(reply.elements(name).pop().map(|value| ((target.key, name), value)));
    }
    Ok(())
}
