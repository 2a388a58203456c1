//! Finds the stored rights that reach a sibling of their directory, as `site` reaches `site-private/`.

use cairn_proto::records::DELIMITER;
use cairn_proto::wire;

use crate::state::failure::StateError;
use crate::state::{State, decode_key, keys};

/// Maximum number of rights that the status names.
const NAMED_RIGHTS_LIMIT: usize = 100;

/// Examines the grants of the enabled `access_keys`, with at most three seeks for each.
pub(super) fn find(state: &State<'_>, access_keys: &[wire::AccessKey]) -> Result<wire::SiblingRights, StateError> {
    let mut found = wire::SiblingRights::default();
    for key in access_keys.iter().filter(|key| !key.disabled && !key.administrator) {
        for grant in key.grants.iter().filter(|grant| !grant.is_partial_name) {
            let Some(sibling) = first_sibling(state, &grant.prefix)? else { continue };
            found.count += 1;
            if found.first.len() < NAMED_RIGHTS_LIMIT {
                found.first.push(wire::SiblingRight {
                    access_key: key.name.clone(),
                    prefix: grant.prefix.clone(),
                    sibling,
                });
            }
        }
    }
    Ok(found)
}

/// Returns the first key that begins with `name`, but is neither that file nor in that directory.
fn first_sibling(state: &State<'_>, name: &str) -> Result<Option<String>, StateError> {
    if name.is_empty() || name.ends_with(DELIMITER) {
        return Ok(None);
    }
    let (prefix, directory) = (keys::named(keys::KEYS, name), keys::named(keys::KEYS, &format!("{name}{DELIMITER}")));
    // A final separator, as in `team-`, shows that the prefix is deliberate, unless a directory has that name.
    if !name.ends_with(char::is_alphanumeric) && state.page(&directory, &[], 1)?.is_empty() {
        return Ok(None);
    }
    let mut first = state.page(&prefix, &keys::successor(&prefix), 1)?.pop();
    if first.as_ref().is_some_and(|(at, _)| at.starts_with(&directory)) {
        first = state.page(&prefix, &keys::end_of(&directory), 1)?.pop();
    }
    first.map(|(at, _)| Ok(decode_key(&at)?.to_owned())).transpose()
}

#[tokio::test(start_paused = true)]
async fn only_unintended_siblings_are_reported() {
    let client = crate::fakes::KeyClient::new(std::time::Duration::ZERO).await;
    for key in ["site/a", "site-private/a", "web/a", "web2", "alone", "alone/a", "team-a/b", "c++/a", "c++11/a"] {
        client.put(key).await.unwrap();
    }
    let grant = |prefix: &str| wire::Grant { prefix: prefix.to_owned(), read: true, ..Default::default() };
    let grants = ["", "site/", "site", "web", "alone", "team", "team-", "c++", "none"].map(grant).to_vec();
    let stored = wire::AccessKey { grants, ..Default::default() };
    let explicit =
        wire::AccessKey { grants: vec![wire::Grant { is_partial_name: true, ..grant("site") }], ..stored.clone() };
    let view = client.world.leader.context.ledger.view().unwrap();
    let find = |keys: &[wire::AccessKey]| find(&State(view.as_ref()), keys).unwrap();
    let found = find(&[wire::AccessKey { disabled: true, ..stored.clone() }, explicit, stored.clone()]).first;
    let siblings: Vec<&str> = found.iter().map(|right| right.sibling.as_str()).collect();
    assert_eq!(siblings, ["site-private/a", "web2", "team-a/b", "c++11/a"]);
    let many = find(&vec![stored; NAMED_RIGHTS_LIMIT]);
    assert_eq!((many.count, many.first.len()), (400, NAMED_RIGHTS_LIMIT));
}
