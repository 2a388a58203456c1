//! Recognizes the hidden files that programs keep for themselves. A mistake here only changes which change is previewed.

use cairn_client::ChangedKey;
use cairn_proto::records::DELIMITER;

/// Returns the part of the key from its first hidden name on, if it has one below `prefix`.
pub(super) fn hidden_part<'a>(event: &'a ChangedKey, prefix: &str) -> Option<&'a str> {
    let below = event.key.as_str().strip_prefix(prefix)?;
    if below.starts_with('.') { Some(below) } else { below.find("/.").map(|slash| &below[slash + 1..]) }
}

/// Returns whether an interactive shell made the change itself, and not one of its jobs.
fn is_by_shell(event: &ChangedKey) -> bool {
    event.origin.ancestry.as_ref().is_some_and(|ancestry| ancestry.line != 0 && ancestry.processes.len() == 1)
}

/// Returns whether a program wrote in a hidden directory that has its name, or in one for caches and state.
pub(super) fn is_in_own_directory(event: &ChangedKey, prefix: &str) -> bool {
    let program = &event.origin.program;
    let names: Vec<&str> = hidden_part(event, prefix).unwrap_or_default().split(DELIMITER).collect();
    match names[..] {
        [".cache", _, ..] | [".local", "state", _, ..] => true,
        [".local", "share", name, _, ..] => name == program,
        [name, _, ..] => name.strip_prefix('.') == Some(program),
        _ => false,
    }
}

/// Returns whether a program only recorded that it was used, as in the history of a shell or the swap file of an
/// editor. That is no part of a line.
pub(super) fn is_record_of_use(event: &ChangedKey, prefix: &str) -> bool {
    let Some(hidden) = hidden_part(event, prefix) else { return false };
    let name = hidden.rsplit(DELIMITER).next().unwrap_or_default();
    let program = event.origin.program.trim_end_matches(|last: char| last.is_ascii_digit() || last == '.');
    let is_editor = program.contains("vi") || program == "editor";
    let is_swap_file = name.starts_with('.') && name.rsplit('.').next().is_some_and(|end| end.starts_with("sw"));
    // As in `.lesshst` and `.python_history`, and the temporary files that replace them.
    let suffix = name.trim_start_matches('.').strip_prefix(program).filter(|_| !program.is_empty());
    let is_resident =
        is_by_shell(event) || event.origin.ancestry.as_ref().is_some_and(|ancestry| ancestry.is_interactive);
    suffix.is_some_and(|suffix| suffix.starts_with("hs") || suffix.contains("hist"))
        || (is_editor && (is_swap_file || name.starts_with(".vimin")))
        || (is_by_shell(event) && (name.contains("hist") || suffix.is_some_and(|it| it.starts_with("_variables"))))
        || (is_resident && !hidden.starts_with(&format!(".{program}/")) && is_in_own_directory(event, prefix))
}
