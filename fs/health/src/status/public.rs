//! The part of `cairn status` that lists what S3 gateways serve to everyone.

use std::borrow::Cow;

use cairn_proto::wire::{ListPublicResponse, PublicGrant, PublicObjects};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub struct PublicAccess {
    /// False if the setting `public_access` is off, so that the following have no effect.
    allowed: bool,
    grants: Vec<GrantLine>,
    objects: Vec<PublicObjects>,
    /// Whether grants or buckets were omitted.
    truncated: bool,
}

#[derive(Debug, Serialize)]
struct GrantLine {
    action: &'static str,
    prefix: String,
    exact: bool,
}

impl From<ListPublicResponse> for PublicAccess {
    fn from(list: ListPublicResponse) -> Self {
        let grant = |grant: PublicGrant| GrantLine {
            action: grant.action().name(),
            prefix: grant.prefix,
            exact: grant.is_exact,
        };
        Self {
            allowed: list.allows_public_access,
            grants: list.grants.into_iter().map(grant).collect(),
            objects: list.objects,
            truncated: list.is_truncated,
        }
    }
}

impl PublicAccess {
    /// Returns the section, or `None` if nothing is public. `name` formats a key.
    pub fn text(&self, name: fn(&str) -> Cow<'_, str>) -> Option<String> {
        let mut lines = Vec::new();
        for GrantLine { action, prefix, exact } in &self.grants {
            lines.push(format!("{action} {}{}", name(prefix), if *exact { "" } else { "*" }));
        }
        for PublicObjects { marker, keys, has_more } in &self.objects {
            lines.extend(keys.iter().map(|key| format!("read {}", name(key))));
            lines.extend(has_more.then(|| format!("read more objects in {}", name(marker))));
        }
        lines.extend(self.truncated.then(|| "and more".to_owned()));
        let title = if self.allowed { "Public through S3" } else { "Not public while public_access is off" };
        (!lines.is_empty()).then(|| format!("{title}:\n  {}", lines.join("\n  ")))
    }
}
