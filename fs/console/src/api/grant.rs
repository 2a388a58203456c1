//! The rights on a prefix, in JSON.

use cairn_client::prefix_spelling::{ends_inside_name, explicit_prefix};
use cairn_proto::records::DELIMITER;
use cairn_proto::wire;
use serde::{Deserialize, Serialize};

use crate::error::{Code, Error};

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "the rights are independent")]
pub(super) struct Grant {
    prefix: String,
    #[serde(default)]
    read: bool,
    #[serde(default)]
    write: bool,
    #[serde(default)]
    delete: bool,
    #[serde(default)]
    list: bool,
    #[serde(default)]
    publish: bool,
    #[serde(default)]
    manage_versions: bool,
}

impl Grant {
    pub(super) fn all_of(key: &wire::AccessKey) -> Vec<Self> {
        let grant = |wire::Grant { prefix, read, write, delete, list, publish, manage_versions, .. }| Self {
            prefix,
            read,
            write,
            delete,
            list,
            publish,
            manage_versions,
        };
        key.grants.iter().cloned().map(grant).collect()
    }
}

impl TryFrom<Grant> for wire::Grant {
    type Error = Error;

    /// Reads the prefix as the commands do: a bare name is a directory, and a final `*` selects the start of names.
    fn try_from(Grant { prefix, read, write, delete, list, publish, manage_versions }: Grant) -> Result<Self, Error> {
        let prefix = explicit_prefix(&prefix).map_or_else(|| format!("{prefix}{DELIMITER}"), str::to_owned);
        if prefix.contains('*') {
            return Err(Code::Invalid.because("a prefix is no pattern; enter a directory, or put one * at the end"));
        }
        let is_partial_name = ends_inside_name(&prefix);
        Ok(Self { prefix, read, write, delete, list, publish, manage_versions, is_partial_name })
    }
}

#[test]
fn bare_name_is_a_directory() {
    let read = |text: &str| {
        let grant: Grant = serde_json::from_value(serde_json::json!({"prefix": text})).unwrap();
        wire::Grant::try_from(grant).ok().map(|grant| (grant.prefix, grant.is_partial_name))
    };
    for (text, prefix, is_partial) in [("site", "site/", false), ("site*", "site", true), ("", "", false)] {
        assert_eq!(read(text), Some((prefix.to_owned(), is_partial)));
    }
    assert_eq!(read("*.jpg"), None);
}
