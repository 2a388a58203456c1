use crate::Refusal;

/// Maximum length of a snapshot's name.
const NAME_LIMIT_BYTES: usize = 64;

/// Checks the name of a snapshot. It begins with a letter, so that it cannot be mistaken for a time.
pub fn check_snapshot_name(name: &str) -> Result<(), Refusal> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    let begins_with_letter = name.starts_with(|first: char| first.is_ascii_alphabetic());
    if begins_with_letter && name.len() <= NAME_LIMIT_BYTES && name.chars().all(is_allowed) {
        return Ok(());
    }
    let why = format!(
        "a snapshot's name must begin with a letter, and have at most {NAME_LIMIT_BYTES} ASCII letters, digits, dots, \
         hyphens and underscores, as in daily-2026-01-31"
    );
    Err(Refusal::InvalidRequest { why })
}
