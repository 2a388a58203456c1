use cairn_client::Client;

use crate::filesystem::{ClientStore, NameStore};

/// A value that [`Mount::new`](super::Mount::new) can mount: a [`Client`] or any [`NameStore`].
pub trait MountSource {
    /// The store that backs the mount.
    type Store: NameStore;

    /// Converts this value into the store that backs the mount.
    fn into_store(self) -> Self::Store;
}

impl<S: NameStore> MountSource for S {
    type Store = Self;

    fn into_store(self) -> Self {
        self
    }
}

/// Mounts all keys of the client's cluster.
impl MountSource for Client {
    type Store = ClientStore;

    fn into_store(self) -> ClientStore {
        ClientStore::new(self, "")
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use cairn_client::Client;

    use crate::filesystem::{ClientStore, NameStore};
    use crate::fuse::{Mount, MountError, MountOptions};

    fn mount_store<S: NameStore>(store: S) -> impl Future<Output = Result<Mount<S>, MountError>> + Send {
        Mount::new(store, MountOptions::default(), Path::new("unused"))
    }

    fn mount_client(client: Client) -> impl Future<Output = Result<Mount<Client>, MountError>> + Send {
        Mount::new(client, MountOptions::default(), Path::new("unused"))
    }

    /// Only has to compile: release `b327958` mounted a `Client`, and release `7cf1506` any `NameStore`.
    #[test]
    fn mount_accepts_a_client_and_any_name_store() {
        std::hint::black_box((mount_client, mount_store::<ClientStore>));
    }
}
