//! The operations that the cluster's settings and the client's rights allow.

use cairn_codec::Layout;
use cairn_proto::records::Key;
use cairn_proto::security::{Right, is_granted};
use cairn_proto::wire::Grant;

use crate::client::Client;
use crate::error::ClientError;
use crate::responses::checked_layout;

impl Client {
    /// Returns the layout for blobs written without one:
    /// [`ClientOptions::layout`](crate::ClientOptions::layout) if set, otherwise the cluster's default. Opens a
    /// session if necessary.
    pub async fn default_layout(&self) -> Result<Layout, ClientError> {
        if let Some(layout) = self.connection.options.layout {
            return Ok(layout);
        }
        Ok(self.connection.session().await?.cluster().default_layout)
    }

    /// Like [`Self::default_layout`], but the pool of a placement rule for `key` takes the place of the cluster's
    /// default. Sends no request if the cluster has no such rules.
    #[doc(hidden)]
    pub async fn layout_for(&self, key: &Key) -> Result<Layout, ClientError> {
        let default = self.default_layout().await?;
        if self.connection.options.layout.is_some() || !self.connection.sessions.limits.has_placement_rules() {
            return Ok(default);
        }
        self.limits_of(key).await?.layout.map_or(Ok(default), |layout| checked_layout(Some(&layout)))
    }

    /// Returns false if a placement rule forbids the keys `from` and `to` to share data, as of the last heartbeat.
    #[doc(hidden)]
    pub fn may_share(&self, from: &Key, to: &Key) -> bool {
        !self.connection.sessions.limits.has_border_between(from.as_str(), to.as_str())
    }

    /// Returns whether the cluster forbids overwriting keys, as of the last heartbeat. Opens a session if necessary.
    pub async fn is_write_once(&self) -> Result<bool, ClientError> {
        Ok(self.connection.session().await?.cluster().is_write_once)
    }

    /// Returns whether this client has all rights on all `keys`, which is required to batch changes to them.
    pub async fn owns(&self, keys: &[&Key]) -> bool {
        let session = self.connection.session().await;
        session.is_ok_and(|session| keys.iter().all(|key| session.owns(key)))
    }

    /// Fails with [`ClientError::AccessDenied`] if the client's access key lacks one of `rights` on `key`, as of the
    /// last heartbeat. This lets a caller fail early; the masters still check every request.
    pub async fn check_rights(&self, key: &Key, rights: &[Right]) -> Result<(), ClientError> {
        let session = self.connection.session().await?;
        let Some(missing) = rights.iter().find(|right| !session.may(**right, key)) else { return Ok(()) };
        let (right, key) = (missing.name(), key.as_str());
        let why = format!("the access key may not {right} {key:?}; use an access key created with --{right}");
        Err(ClientError::AccessDenied { what: "change the file", why })
    }

    /// Returns the widest prefix within `top` whose keys this client may list and read: the one that contains `near`, or
    /// else the only one. Returns `top` if there is no such prefix.
    #[doc(hidden)]
    pub async fn widest_readable(&self, top: &str, near: &str) -> Result<String, ClientError> {
        let rights = self.connection.session().await?.rights();
        Ok(rights.as_ref().and_then(|rights| widest_readable(&rights.grants, top, near)).unwrap_or(top).to_owned())
    }

    /// Fails if this client may not replace the file under `key`, with the reason why it cannot do `what`. The masters
    /// would only answer that the key exists.
    #[doc(hidden)]
    pub async fn check_replace(&self, key: &Key, what: &'static str) -> Result<(), ClientError> {
        self.check_rights(key, &[Right::Write, Right::Delete]).await?;
        if self.is_write_once().await? {
            let why = "the setting overwrite = worm forbids replacing stored files".to_owned();
            return Err(ClientError::Refused { what, why });
        }
        Ok(())
    }
}

fn widest_readable<'a>(grants: &'a [Grant], top: &'a str, near: &str) -> Option<&'a str> {
    let is_readable = |start: &&str| [Right::List, Right::Read].iter().all(|right| is_granted(grants, *right, start));
    let inside = grants.iter().map(|grant| grant.prefix.as_str()).filter(|prefix| prefix.starts_with(top));
    let mut readable: Vec<&str> = inside.chain([top]).filter(is_readable).collect();
    readable.sort_unstable();
    readable.dedup_by(|inner, outer| inner.starts_with(*outer));
    match readable.as_slice() {
        [only] => Some(only),
        several => several.iter().copied().find(|prefix| near.starts_with(prefix)),
    }
}

#[test]
fn readable_prefix_is_the_near_one_or_the_only_one() {
    let grant = |prefix: &str, read| Grant { prefix: prefix.to_owned(), list: true, read, ..Grant::default() };
    let grants = [grant("", false), grant("home/ann/", true), grant("home/ann/mail/", true), grant("team/", true)];
    let widest = |(top, near)| widest_readable(&grants, top, near);
    assert_eq!([("", "home/ann/mail/x"), ("home/", "home/")].map(widest), [Some("home/ann/"); 2]);
    assert_eq!([("", ""), ("other/", "other/"), ("team/a/", "")].map(widest), [None, None, Some("team/a/")]);
}
