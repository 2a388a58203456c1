//! The origins of the changes that threads make: their users, programs and commands.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use cairn_proto::{Origin, wire};
use lru::LruCache;
use nix::unistd::{Uid, User};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{CallerTable, Identity};
use crate::filesystem::posix::command_tree::{Link, Process};
use crate::filesystem::posix::process::{process_field, read_process_file};

/// Maximum number of cached links and user names.
const NAMES_LIMIT: NonZeroUsize = NonZeroUsize::new(4096).expect("not 0");
/// Time after which a change continues without an origin, for example because the directory of users does not respond.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Distinguishes processes that had the same ID and start time in another boot.
static BOOT_ID: LazyLock<Vec<u8>> =
    LazyLock::new(|| std::fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default());

/// The thread that waits for a request that changes a file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChangingThread {
    /// 0 if the thread is not visible, as in another PID namespace.
    pub(crate) id: u32,
    /// The user, if the request names one.
    pub(crate) user: Option<u32>,
    /// Whether the request opens a file.
    pub(crate) opens: bool,
}

/// The origin of a thread while it acts as one user.
#[derive(Debug)]
pub(super) struct KnownOrigin {
    user: u32,
    is_shell: bool,
    origin: Origin,
}

/// The facts that the threads of a command share.
#[derive(Debug)]
pub(super) struct Commands {
    numbers: Mutex<LruCache<Link, u64>>,
    users: Mutex<LruCache<u32, String>>,
}

impl Default for Commands {
    fn default() -> Self {
        Self { numbers: Mutex::new(LruCache::sparse(NAMES_LIMIT)), users: Mutex::new(LruCache::sparse(NAMES_LIMIT)) }
    }
}

impl CallerTable {
    /// Returns the origin of a change. For a thread that is not visible, it has only the user.
    pub(crate) async fn origin_of(self: Arc<Self>, thread: ChangingThread) -> Option<Origin> {
        let of_user = |user| Origin::new(wire::Origin { user, ..wire::Origin::default() });
        if let Some(origin) = self.known_identity(thread.id).and_then(|identity| identity.origin_for(thread)) {
            return Some(origin);
        }
        if thread.id == 0 {
            let name = self.commands.users.lock().get(&thread.user?).cloned();
            if let Some(user) = name {
                return Some(of_user(user));
            }
        }
        let look_up =
            move || self.look_up_origin(thread).or_else(|| Some(of_user(self.commands.user_name(thread.user?))));
        timeout(LOOKUP_TIMEOUT, cairn_proto::spawn_blocking(look_up)).await.ok()?.ok()?
    }

    fn look_up_origin(&self, thread: ChangingThread) -> Option<Origin> {
        let (identity, commands) = (self.identity(thread.id)?, &self.commands);
        let user = thread.user.or_else(|| file_user(thread.id))?;
        let process = Process::read(identity.process)?;
        let command = process.command();
        let origin = Origin::new(wire::Origin {
            user: commands.user_name(user),
            program: process.program().to_owned(),
            command: commands.number_of(&command.links),
            works_in_bursts: command.works_in_bursts,
            has_terminal: command.has_terminal,
            invoker: command.invoker(user).map(|invoker| commands.user_name(invoker)).unwrap_or_default(),
            ..wire::Origin::default()
        });
        *identity.origin.lock() = Some(KnownOrigin { user, is_shell: command.is_shell, origin });
        identity.origin_for(thread)
    }
}

impl Commands {
    /// Returns the number of the command with `links`. A new one is derived from the topmost process, so that all
    /// mounts of a host agree on it.
    fn number_of(&self, links: &[Link]) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&*BOOT_ID, links.first()).hash(&mut hasher);
        let mut numbers = self.numbers.lock();
        let number = links.iter().find_map(|link| numbers.get(&link.counterpart()).copied());
        let number = number.unwrap_or_else(|| hasher.finish().max(1));
        for link in links {
            numbers.put(*link, number);
        }
        number
    }

    fn user_name(&self, user: u32) -> String {
        let known = self.users.lock().get(&user).cloned();
        known.unwrap_or_else(|| {
            let name =
                User::from_uid(Uid::from_raw(user)).ok().flatten().map_or_else(|| user.to_string(), |found| found.name);
            self.users.lock().put(user, name.clone());
            name
        })
    }
}

impl Identity {
    /// Returns the origin of a request, if it is known. Each redirection of a shell begins a command.
    fn origin_for(&self, thread: ChangingThread) -> Option<Origin> {
        let mut known = self.origin.lock();
        let known = known.as_mut().filter(|known| thread.user.is_none_or(|user| user == known.user))?;
        if known.is_shell && thread.opens {
            let command = rand::random::<u64>().max(1);
            known.origin = Origin::new(wire::Origin { command, ..known.origin.fields().clone() });
        }
        Some(known.origin.clone())
    }
}

/// Returns the user ID with which `thread` accesses files. It is the last of the four.
fn file_user(thread: u32) -> Option<u32> {
    process_field(&read_process_file(thread, "status")?, "Uid:")?.split_whitespace().last()?.parse().ok()
}

/// Returns the user and the command of this process, as a mount would find them.
#[doc(hidden)]
pub fn origin_of_this_process() -> Origin {
    let (commands, user) = (Commands::default(), Uid::effective().as_raw());
    let found = Process::read(std::process::id()).map(|process| process.command());
    let (command, has_terminal) = found.map_or((0, false), |it| (commands.number_of(&it.links), it.has_terminal));
    Origin::new(wire::Origin { user: commands.user_name(user), command, has_terminal, ..wire::Origin::default() })
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::process::{Command, Stdio};
    use std::sync::Arc;

    use super::{CallerTable, ChangingThread};

    #[tokio::test]
    async fn cached_origin_ends_with_an_exec_or_an_exit() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "echo; read line; exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = shell.spawn().unwrap();
        let (mut input, mut output) =
            (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()).lines());
        let (callers, thread) =
            (Arc::new(CallerTable::default()), ChangingThread { id: child.id(), user: Some(0), opens: true });
        let origin = async || Arc::clone(&callers).origin_of(thread).await.unwrap().fields().clone();
        output.next().unwrap().unwrap();
        let (first, second) = (origin().await, origin().await);
        assert!(first.program == "sh" && first.command != second.command, "each redirection is a command");
        input.write_all(b"exec\nechoed\n").unwrap();
        output.next().unwrap().unwrap();
        let (first, second) = (origin().await, origin().await);
        assert!(first.program == "cat" && first == second && !first.works_in_bursts, "{first:?}");
        drop(input);
        child.wait().unwrap();
        let unknown = origin().await;
        assert_eq!((unknown.user.as_str(), unknown.program.as_str(), unknown.command), ("root", "", 0));
    }
}
