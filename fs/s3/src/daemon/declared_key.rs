//! One entry of the setting `keys`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use cairn_client::Key;
use cairn_client::prefix_spelling::{both_spellings, ends_inside_name, explicit_prefix};
use cairn_proto::records::DELIMITER;
use cairn_proto::text;
use cairn_proto::wire::Grant;
use s3s::path::check_bucket_name;
use schemars::JsonSchema;
use serde::Deserialize;

/// The lengths that the masters accept.
const ID_BYTES: RangeInclusive<usize> = 3..=128;
const SECRET_BYTES: RangeInclusive<usize> = 16..=128;
const SECRET_FILE_LIMIT_BYTES: u64 = 4096;

/// An S3 access key. Each right lists prefixes, like the flag of `cairn access-key create` with that name.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DeclaredKey {
    pub(super) id: String,
    pub(super) secret_file: PathBuf,
    #[serde(default)]
    pub(super) administrator: bool,
    #[serde(default)]
    all: Vec<String>,
    #[serde(default)]
    read: Vec<String>,
    #[serde(default)]
    write: Vec<String>,
    #[serde(default)]
    delete: Vec<String>,
    #[serde(default)]
    list: Vec<String>,
    #[serde(default)]
    publish: Vec<String>,
    #[serde(default)]
    manage_versions: Vec<String>,
}

impl DeclaredKey {
    /// Validates the declaration without opening its file.
    pub(super) fn check(&self) -> Result<(), String> {
        let fits_signature = |byte: u8| byte.is_ascii_graphic() && !b"/,:".contains(&byte);
        if !ID_BYTES.contains(&self.id.len()) || !self.id.bytes().all(fits_signature) {
            let (least, most) = ID_BYTES.into_inner();
            return Err(format!(
                "set id to {least} to {most} ASCII characters other than space, slash, comma and colon"
            ));
        }
        if self.prefixes().is_empty() && !self.administrator {
            return Err("it has no rights; add some, such as all = [\"photos/\"]".to_owned());
        }
        for prefix in self.prefixes().into_iter().filter(|prefix| !prefix.is_empty()) {
            let spelled = explicit_prefix(prefix);
            let is_in_bucket = prefix.split_once(DELIMITER).is_some_and(|(bucket, _)| check_bucket_name(bucket));
            if !is_in_bucket
                || spelled.unwrap_or(prefix).contains('*')
                || Key::check(spelled.unwrap_or(prefix)).is_err()
            {
                return Err(format!(
                    "{prefix:?} is not a prefix in a bucket; write it like \"photos/\", or \"\" for all buckets"
                ));
            }
            if spelled.is_none() {
                return Err(format!("{prefix:?} is ambiguous; {}", both_spellings(prefix, |text| format!("{text:?}"))));
            }
        }
        Ok(())
    }

    fn prefixes(&self) -> BTreeSet<&String> {
        [&self.all, &self.read, &self.write, &self.delete, &self.list, &self.publish, &self.manage_versions]
            .into_iter()
            .flatten()
            .collect()
    }

    pub(super) fn grants(&self) -> Vec<Grant> {
        let grant = |prefix: &String| {
            let [read, write, delete, list] = [&self.read, &self.write, &self.delete, &self.list]
                .map(|prefixes| prefixes.contains(prefix) || self.all.contains(prefix));
            let (publish, manage_versions) = (self.publish.contains(prefix), self.manage_versions.contains(prefix));
            let prefix = explicit_prefix(prefix).expect("the declaration was checked").to_owned();
            Grant {
                is_partial_name: ends_inside_name(&prefix),
                prefix,
                read,
                write,
                delete,
                list,
                publish,
                manage_versions,
            }
        };
        self.prefixes().into_iter().map(grant).collect()
    }

    /// Returns the contents of `secret_file` without surrounding white space.
    pub(super) fn read_secret(&self) -> Result<String, String> {
        // A path that names no file may be the secret itself.
        let name = if self.secret_file.exists() { self.secret_file.to_string_lossy() } else { "secret_file".into() };
        let unusable = |why: String| format!("cannot use {name}: {why}");
        let text =
            text::read(&self.secret_file, SECRET_FILE_LIMIT_BYTES).map_err(|error| unusable(error.to_string()))?;
        let secret = text.trim();
        if !SECRET_BYTES.contains(&secret.len()) || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
            let (least, most) = SECRET_BYTES.into_inner();
            return Err(unusable(format!(
                "it must hold one word of {least} to {most} ASCII characters; create one with: openssl rand -hex 20"
            )));
        }
        Ok(secret.to_owned())
    }
}

#[test]
fn prefix_inside_a_name_needs_its_explicit_spelling() {
    let declare = |prefix: &str| {
        serde_json::from_value::<DeclaredKey>(serde_json::json!({"id": "app", "secret_file": "f", "all": [prefix]}))
            .unwrap()
    };
    let refusal = declare("photos/2026").check().unwrap_err();
    assert!(refusal.contains(r#""photos/2026/" for"#) && refusal.contains(r#""photos/2026*" for"#), "{refusal}");
    for (text, prefix, is_partial) in [("photos/2026*", "photos/2026", true), ("photos/a/", "photos/a/", false)] {
        declare(text).check().unwrap();
        let grant = declare(text).grants().remove(0);
        assert_eq!((grant.prefix.as_str(), grant.is_partial_name), (prefix, is_partial));
    }
}
