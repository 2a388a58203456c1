//! Admission without credentials: by the local user who owns the other end of the connection.

use std::ffi::CString;
use std::io;
use std::net::SocketAddr;

use nix::unistd::{Gid, Group, Uid, User, getegid, geteuid, getgrouplist};

use super::socket_owner::connection_owner;
use crate::{Refusal, spawn_blocking};

/// A daemon that runs in this group serves its members. Any other group may be shared by chance, as `users` is.
const SERVICE_GROUP: &str = "cairn";

/// Fails unless the socket at `client` belongs to root, to the user of this process, or to a member of the group
/// `cairn` while this process runs in that group. A failed lookup is `NotReady`, so that the client tries again.
pub async fn admit_local_user(client: SocketAddr, server: SocketAddr) -> Result<(), Refusal> {
    let checked = async {
        match connection_owner(client, server).await?.map(Uid::from_raw) {
            Some(owner) if owner.is_root() || owner == geteuid() => Ok(Ok(())),
            // The user database may be on the network.
            owner => spawn_blocking(move || Ok(Accounts::look_up(owner)?.admit())).await?,
        }
    };
    checked.await.unwrap_or_else(|error: io::Error| {
        Err(Refusal::NotReady { why: format!("the daemon cannot identify the user of this connection: {error}") })
    })
}

/// The facts about a daemon and a client that is neither root nor the daemon's user.
struct Accounts {
    daemon: String,
    is_service: bool,
    client: Client,
}

enum Client {
    /// No process in the daemon's network namespace owns the socket.
    Unknown,
    /// The user database lacks this id.
    Unnamed(Uid),
    Named {
        name: String,
        is_in_group: bool,
    },
}

impl Accounts {
    fn look_up(client: Option<Uid>) -> io::Result<Self> {
        let (daemon, group) = (geteuid(), getegid());
        Ok(Self {
            daemon: find(User::from_uid(daemon))?.map_or_else(|| daemon.to_string(), |user| user.name),
            is_service: find(Group::from_gid(group))?.is_some_and(|group| group.name == SERVICE_GROUP),
            client: client.map_or(Ok(Client::Unknown), |client| Client::look_up(client, group))?,
        })
    }

    fn admit(&self) -> Result<(), Refusal> {
        let served = match self.daemon.as_str() {
            _ if self.is_service => format!("root and the group {SERVICE_GROUP}"),
            "root" | "0" => "root".to_owned(),
            daemon => format!("root and user {daemon}"),
        };
        let (refused, next_step) = match &self.client {
            Client::Named { is_in_group: true, .. } if self.is_service => return Ok(()),
            Client::Named { name, .. } if self.is_service => {
                (format!("user {name}"), format!("join that group with: sudo usermod -aG {SERVICE_GROUP} {name}"))
            }
            Client::Named { name, .. } => (format!("user {name}"), OTHER_WAYS.to_owned()),
            Client::Unnamed(id) => (format!("user {id}"), OTHER_WAYS.to_owned()),
            Client::Unknown => (
                "a connection from another host or container".to_owned(),
                "connect from the daemon's host, or give the cluster credentials".to_owned(),
            ),
        };
        let why = format!("this cluster has no credentials, so it serves only {served}, not {refused}; {next_step}");
        Err(Refusal::NotAuthenticated { why })
    }
}

const OTHER_WAYS: &str = "run the command with sudo, or use a mount that root has shared with -o allow_other";

impl Client {
    fn look_up(id: Uid, group: Gid) -> io::Result<Self> {
        let Some(user) = find(User::from_uid(id))? else { return Ok(Self::Unnamed(id)) };
        let is_in_group = getgrouplist(&CString::new(user.name.as_str())?, user.gid)?.contains(&group);
        Ok(Self::Named { name: user.name, is_in_group })
    }
}

/// Treats a missing database, as in a minimal container, as an empty one.
fn find<T>(entry: nix::Result<Option<T>>) -> io::Result<Option<T>> {
    match entry {
        Err(nix::Error::ENOENT) => Ok(None),
        entry => Ok(entry?),
    }
}

#[cfg(test)]
mod tests {
    use super::{Accounts, Client, Refusal, admit_local_user};

    #[test]
    fn only_the_service_serves_its_group() {
        let admit = |is_service, is_in_group| {
            let client = Client::Named { name: "eve".to_owned(), is_in_group };
            Accounts { daemon: "alice".to_owned(), is_service, client }.admit().map_err(|refusal| refusal.to_string())
        };
        assert_eq!(admit(true, true), Ok(()));
        assert!(admit(true, false).unwrap_err().ends_with("sudo usermod -aG cairn eve"));
        assert!(admit(false, true).unwrap_err().contains("only root and user alice, not user eve"));
    }

    #[tokio::test]
    async fn connection_without_local_owner_is_refused() {
        let [client, server] = ["127.0.0.1:1", "127.0.0.1:2"].map(|address| address.parse().unwrap());
        let refused = admit_local_user(client, server).await;
        assert!(matches!(refused, Err(Refusal::NotAuthenticated { why }) if why.contains("another host")));
    }
}
