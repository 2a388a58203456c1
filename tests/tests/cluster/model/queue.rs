//! Changes the queue with `cairn queue`, and checks that each changed file is waiting until a worker has processed it.

use std::collections::BTreeSet;
use std::fs;

use cairn_tests::wait;
use serde_json::Value;

use super::state::{Model, regular_contents};
use super::step::QueueChange;
use super::subject::{DEADLINE, Outcome, Subject};

const NAME: &str = "changes";
/// Saves the input of each run below the directory `$0`.
const SAVE_INPUT: &str = r#"file="$0/$CAIRN_EVENT/$CAIRN_KEY"; mkdir -p "${file%/*}" && exec cat > "$file""#;

pub(super) fn change(subject: &Subject, change: QueueChange, before: &Model) -> Outcome {
    let arguments = match change {
        QueueChange::Create { pattern, adds_existing, counts_removals } => {
            let mut arguments = vec!["queue", "create", NAME, pattern, "--settle", "0s", "--attempts", "1"];
            arguments.extend(adds_existing.then_some("--existing"));
            arguments.extend(counts_removals.then_some("--removals"));
            arguments
        }
        QueueChange::Run => return run(subject, before),
        QueueChange::FailAndRetry => fail(subject, before).map(|()| vec!["queue", "retry", NAME])?,
        QueueChange::FailAndSkip => fail(subject, before).map(|()| vec!["queue", "skip", NAME, "--all"])?,
        QueueChange::Delete => vec!["queue", "delete", NAME, "--yes"],
    };
    subject.run_with_codes(&arguments, &[0])
}

/// Checks that the changed files are waiting, and no others.
pub(super) fn check(subject: &Subject, model: &Model) {
    let Some(queue) = &model.queue else { return };
    let waiting = listed(subject, "waiting_files");
    assert!(queue.due.is_subset(&waiting), "the queue has missed {:?}", &queue.due - &waiting);
    let unchanged: Vec<_> = waiting.iter().filter(|key| !queue.allows(key, &model.files)).collect();
    assert!(unchanged.is_empty(), "the queue must not have {unchanged:?}");
}

/// Empties the queue, and checks that the command got the last change of each key.
fn run(subject: &Subject, model: &Model) -> Outcome {
    let saved = subject.local_directory();
    let command = ["sh", "-c", SAVE_INPUT, saved.to_str().unwrap()];
    subject
        .run_with_codes(&[&["queue", "run", NAME, "--until-empty", "-j", "2", "--"], &command[..]].concat(), &[0])?;
    for key in &model.queue.as_ref().unwrap().due {
        let (event, expected) = regular_contents(&model.files, key).map_or(("removed", &[][..]), |it| ("created", it));
        let input =
            fs::read(saved.join(event).join(key)).map_err(|_| format!("no command ran for the {event} {key}"))?;
        assert!(input == expected, "the command got other contents for {key}");
    }
    Ok(())
}

/// Runs a command that fails, and checks that the changed files are listed as failed.
fn fail(subject: &Subject, model: &Model) -> Outcome {
    subject.run_with_codes(&["queue", "run", NAME, "--until-empty", "--", "false"], &[5])?;
    let (due, failed) = (&model.queue.as_ref().unwrap().due, listed(subject, "failed_files"));
    assert!(due.is_subset(&failed), "the failed files lack {:?}", due - &failed);
    Ok(())
}

/// Returns the keys in one `list` of `cairn queue show`, once the existing files have been added.
fn listed(subject: &Subject, list: &str) -> BTreeSet<String> {
    let shown = wait::until("the existing files are added", DEADLINE, || {
        let shown: Value = subject.run(&["queue", "show", NAME, "--limit", "1000", "--json"]).json();
        (shown["adding_existing"] == false).then_some(shown)
    });
    shown[list].as_array().unwrap().iter().map(|file| file["key"].as_str().unwrap().to_owned()).collect()
}
