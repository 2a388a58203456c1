//! The origin of a change: the host, the user, the program and the command that made it.

use std::sync::Arc;

use prost::Message;
use tonic::metadata::{BinaryMetadataValue, MetadataMap};

use crate::wire;

/// The header that carries the origin of a request.
const ORIGIN_HEADER: &str = "cairn-origin-bin";
/// Maximum length of each text in an origin. The masters store one with every command.
const TEXT_LIMIT_BYTES: usize = 64;

/// A [`wire::Origin`] of limited size, with its header. Cloning is cheap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin(Arc<(wire::Origin, BinaryMetadataValue)>);

impl Origin {
    /// Maximum number of processes in an ancestry. Each has a bit in `shells`.
    pub const PROCESSES_LIMIT: usize = 32;

    /// Creates an origin, and truncates its texts and its ancestry.
    #[must_use]
    pub fn new(mut fields: wire::Origin) -> Self {
        for text in [&mut fields.host, &mut fields.user, &mut fields.program, &mut fields.invoker] {
            text.truncate(text.floor_char_boundary(TEXT_LIMIT_BYTES));
        }
        if let Some(ancestry) = &mut fields.ancestry {
            ancestry.processes.truncate(Self::PROCESSES_LIMIT);
        }
        let header = BinaryMetadataValue::from_bytes(&fields.encode_to_vec());
        Self(Arc::new((fields, header)))
    }

    /// Returns the origin that a request claims. An invalid claim counts as none, because it must not fail a change.
    pub(crate) fn of_request(metadata: &MetadataMap) -> Option<Self> {
        wire::Origin::decode(metadata.get_bin(ORIGIN_HEADER)?.to_bytes().ok()?).ok().map(Self::new)
    }

    /// Returns the fields.
    #[must_use]
    pub fn fields(&self) -> &wire::Origin {
        &self.0.0
    }

    /// Makes the request with `metadata` claim this origin.
    pub(crate) fn add_to(&self, metadata: &mut MetadataMap) {
        metadata.insert_bin(ORIGIN_HEADER, self.0.1.clone());
    }
}

impl wire::Origin {
    /// Returns the users whose change this is, first the one who started the command. What a user does as root is not
    /// root's.
    #[doc(hidden)]
    pub fn owners(&self) -> impl Iterator<Item = &str> {
        let is_borrowed = self.user == "root" && !self.invoker.is_empty();
        let names = [self.invoker.as_str(), if is_borrowed { "" } else { &self.user }];
        names.into_iter().filter(|name| !name.is_empty())
    }

    /// Returns whether one of `users` is among the [`Self::owners`], or `users` is empty.
    #[doc(hidden)]
    #[must_use]
    pub fn is_by(&self, users: &[String]) -> bool {
        users.is_empty() || self.owners().any(|owner| users.iter().any(|user| user == owner))
    }

    /// Fills in the `host` and the `program` of the client, where the origin has none.
    #[doc(hidden)]
    #[must_use]
    pub fn or_client(mut self, host: &str, program: &str) -> Self {
        for (text, fallback) in [(&mut self.host, host), (&mut self.program, program)] {
            if text.is_empty() {
                fallback.clone_into(text);
            }
        }
        self
    }
}
