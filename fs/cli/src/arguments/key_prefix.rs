//! The type of every argument that is a key prefix.

use std::str::FromStr;

use cairn_client::{Client, ClientError, FormerKeys};
use cairn_proto::records::{DELIMITER, InvalidKey, Key, escape_pattern, prefix_pattern};
use cairn_report::quote;

use crate::mount_description::key_of_path;
use crate::output::console;

/// The start of the name of a bucket in a policy.
const ARN_PREFIX: &str = "arn:aws:s3:::";

/// A literal key prefix, which is empty or a valid key. Keys may look like paths, URLs or patterns, so such a prefix
/// keeps its meaning and only causes a warning.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyPrefix(String);

impl FromStr for KeyPrefix {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        if !text.is_empty() {
            Key::check(text)?;
        }
        Ok(Self(text.to_owned()))
    }
}

impl KeyPrefix {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the prefix that the user probably means, if this one looks like a path, a URL or a pattern.
    pub(crate) fn intended(&self) -> Option<String> {
        let text = without_pattern(&self.0);
        let is_path = text.starts_with(DELIMITER) || text.starts_with("./") || text.starts_with("../");
        let key = (is_path || std::fs::symlink_metadata(text).is_ok()).then(|| key_of_path(text)).flatten();
        Some(key.unwrap_or_else(|| without_root(text).to_owned())).filter(|intended| *intended != self.0)
    }

    /// Warns and returns true if the prefix looks like a path, a URL or a pattern.
    pub(crate) fn warn_if_misspelled(&self) -> bool {
        self.intended().inspect(|intended| self.suggest(intended)).is_some()
    }

    /// Warns if the prefix is misspelled or ends within a name. This suits a prefix that also applies to keys that the
    /// cluster does not have yet.
    pub(crate) fn warn(&self) {
        if !self.warn_if_misspelled() && ends_within_name(&self.0) {
            self.warn_of_sibling(&format!("{}-2/", self.0));
        }
    }

    /// Warns if the prefix is misspelled, or if the current and former keys suggest another one.
    pub(crate) async fn warn_by_keys(&self, client: &Client) {
        if self.0.is_empty() || self.warn_if_misspelled() {
            return;
        }
        // The access key may lack a right that the command itself does not need.
        if let Err(error) = Box::pin(self.compare_with_keys(client)).await {
            tracing::debug!(%error, "cannot compare the prefix with the keys");
        }
    }

    /// Like [`Self::warn`], and also warns if no file has the prefix, so that a snapshot of it would protect nothing.
    pub(crate) async fn warn_if_unused(&self, client: &Client) -> Result<(), ClientError> {
        if self.warn_if_misspelled() {
            return Ok(());
        }
        self.warn();
        if !self.0.is_empty() && !has_file(client, &self.0).await? {
            console::warning(format_args!(
                "no file begins with {} now, so this protects nothing yet; check the prefix with cairn ls -d",
                quote(&self.0)
            ));
        }
        Ok(())
    }

    async fn compare_with_keys(&self, client: &Client) -> Result<(), ClientError> {
        // A relative path that was deleted looks like any prefix.
        if let Some(key) = key_of_path(&self.0).filter(|key| *key != self.0)
            && first_keys(client, &self.0, "").await?.is_empty()
        {
            self.suggest(&key);
            return Ok(());
        }
        let directory = format!("{}{DELIMITER}", self.0);
        if self.0.ends_with(DELIMITER) || first_keys(client, &directory, "").await?.is_empty() {
            return Ok(());
        }
        // Siblings sort before or after the directory's keys.
        for after in [self.0.clone(), format!("{directory}{}", char::MAX)] {
            let keys = first_keys(client, &self.0, &after).await?;
            if let Some(sibling) = keys.iter().find(|key| !key.as_str().starts_with(&directory)) {
                self.warn_of_sibling(sibling.as_str());
                break;
            }
        }
        Ok(())
    }

    fn suggest(&self, intended: &str) {
        let remark = match intended {
            "" => " (all keys)".to_owned(),
            name if ends_within_name(name) => format!(", or the directory {}", quote(&format!("{name}{DELIMITER}"))),
            _ => String::new(),
        };
        let (given, intended) = (quote(&self.0), quote(intended));
        console::warning(format_args!(
            "{given} is used as a literal key prefix, not as a path, URL or pattern; did you mean {intended}{remark}?"
        ));
    }

    fn warn_of_sibling(&self, sibling: &str) {
        let directory = format!("{}{DELIMITER}", self.0);
        let [given, sibling, directory] = [self.as_str(), sibling, directory.as_str()].map(quote);
        console::warning(format_args!(
            "the prefix {given} also matches keys such as {sibling}; for only the directory or bucket, use {directory}"
        ));
    }
}

/// Returns false if `prefix` ends with a separator, as `team-` does, which shows that the user wants a prefix.
fn ends_within_name(prefix: &str) -> bool {
    prefix.ends_with(char::is_alphanumeric)
}

/// Removes surrounding blanks and quotes, and everything from the first wildcard on. Brackets are common in names.
fn without_pattern(text: &str) -> &str {
    let text = text.trim_start_matches(cairn_proto::text::MARK).trim();
    let text = ['"', '\''].into_iter().find_map(|mark| text.strip_prefix(mark)?.strip_suffix(mark)).unwrap_or(text);
    text.split_once(['*', '?']).map_or(text, |(start, _)| start)
}

/// Removes the part of a URL, an ARN or a path that precedes the key.
fn without_root(text: &str) -> &str {
    let path = match text.split_once("://") {
        Some(("http" | "https", rest)) => rest.split_once(DELIMITER).map_or("", |(_, path)| path),
        Some((scheme, path)) if !scheme.contains(DELIMITER) => path,
        _ if text == "." => "",
        _ => text.strip_prefix(ARN_PREFIX).unwrap_or(text),
    };
    path.trim_start_matches("./").trim_start_matches(DELIMITER)
}

/// Returns whether a key other than a directory's marker begins with `prefix`.
async fn has_file(client: &Client, prefix: &str) -> Result<bool, ClientError> {
    let (pattern, mut after) = (format!("{}[!{DELIMITER}]", prefix_pattern(prefix)), None);
    if !prefix.ends_with(DELIMITER) && !client.list(&escape_pattern(prefix), None, 1).await?.keys.is_empty() {
        return Ok(true);
    }
    loop {
        let page = client.list(&pattern, after.as_ref(), 1).await?;
        after = page.continue_after;
        if !page.keys.is_empty() || after.is_none() {
            return Ok(!page.keys.is_empty());
        }
    }
}

/// Returns the first current key and the first former key that have `prefix` and sort after `after`.
pub(super) async fn first_keys(client: &Client, prefix: &str, after: &str) -> Result<Vec<Key>, ClientError> {
    let (pattern, after) = (prefix_pattern(prefix), Key::try_from(after).ok());
    let current = client.list(&pattern, after.as_ref(), 1).await?.keys;
    let former = client.former_keys(FormerKeys::WithVersions, &pattern, after.as_ref()).await?.versions;
    Ok(current.into_iter().map(|(key, _)| key).chain(former.into_iter().take(1).map(|version| version.key)).collect())
}

#[cfg(test)]
mod tests {
    use super::{without_pattern, without_root};

    #[test]
    fn paths_urls_and_patterns_lead_to_their_prefix() {
        let intended = |text| without_root(without_pattern(text));
        for text in
            ["a/*", "a/**/*.jpg", "/a/", "./a/", "s3://a/", "https://h:1/a/", "arn:aws:s3:::a/*", "'a/'", "a/\r"]
        {
            assert_eq!(intended(text), "a/", "{text}");
        }
        assert_eq!(["*", "/", "."].map(intended), [""; 3]);
        for text in ["", "a", "team-", ".git/", "a [1]/", "cache/http://a/", "it's"] {
            assert_eq!(intended(text), text);
        }
    }
}
