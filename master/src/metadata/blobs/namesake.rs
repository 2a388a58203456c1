//! The keys `a` and `a/` are namesakes: a mount with directories has one name for both.

use cairn_proto::Refusal;
use cairn_proto::records::{DELIMITER, Key};

use crate::state::failure::Failure;
use crate::state::{State, keys};

/// Fails with `KeyExists` if the namesake of `key` exists. On a store session, its absence becomes a condition.
pub(crate) fn check_no_namesake(state: &State<'_>, key: &Key) -> Result<(), Failure> {
    let namesake = key.as_str().strip_suffix(DELIMITER).map_or_else(|| format!("{key}{DELIMITER}"), str::to_owned);
    match Key::try_from(namesake) {
        Ok(namesake) if state.exists(&keys::key(&namesake))? => Err(Refusal::KeyExists { key: key.to_string() }.into()),
        _ => Ok(()),
    }
}
