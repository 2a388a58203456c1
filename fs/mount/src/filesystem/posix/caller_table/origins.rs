//! The origins of the changes that threads make: their users, programs, ancestors and typed lines.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{Origin, wire};
use lru::LruCache;
use nix::unistd::{Uid, User};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{CallerTable, Identity};
use crate::filesystem::posix::lineage::Lineage;
use crate::filesystem::posix::process::{process_field, read_process_file};
use crate::filesystem::posix::typed_lines::{Line, TypedLines, current_tick, line_number, reads_and_writes, time_of};

/// Maximum number of cached user names.
const NAMES_LIMIT: NonZeroUsize = NonZeroUsize::new(4096).expect("not 0");
/// Time after which a change continues without an origin, for example because the directory of users does not respond.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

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
    /// Whether each redirection begins a command.
    runs_commands: bool,
    job: Option<TypedJob>,
    origin: Origin,
}

/// A job of an interactive shell, as it was when its origin was made.
#[derive(Debug)]
struct TypedJob {
    line: Arc<Line>,
    /// The process group, or `None` for the shell itself, which outlasts its lines.
    group: Option<u32>,
    was_interactive: bool,
}

#[derive(Debug)]
pub(super) struct UserNames(Mutex<LruCache<u32, String>>);

impl Default for UserNames {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(NAMES_LIMIT)))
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
            let name = self.users.0.lock().get(&thread.user?).cloned();
            if let Some(user) = name {
                return Some(of_user(user));
            }
        }
        let look_up = move || self.look_up_origin(thread).or_else(|| Some(of_user(self.users.name_of(thread.user?))));
        timeout(LOOKUP_TIMEOUT, cairn_proto::spawn_blocking(look_up)).await.ok()?.ok()?
    }

    fn look_up_origin(&self, thread: ChangingThread) -> Option<Origin> {
        let identity = self.identity(thread.id)?;
        let user = thread.user.or_else(|| file_user(thread.id))?;
        let mut known = KnownOrigin::read(identity.process, user, &self.users, Some(&self.lines))?;
        let mut last = identity.origin.lock();
        if let Some(last) = last.as_ref().filter(|_| known.runs_commands) {
            // A write belongs to the redirection that opened its file.
            known.set_command(last.origin.fields().command);
        }
        Some(last.insert(known).for_request(thread))
    }
}

impl Identity {
    /// Returns the origin of a request, unless it must be looked up.
    fn origin_for(&self, thread: ChangingThread) -> Option<Origin> {
        let mut known = self.origin.lock();
        known.as_mut().filter(|known| known.applies_to(thread)).map(|known| known.for_request(thread))
    }
}

impl KnownOrigin {
    /// Reads the origin of `process` from `/proc`. Without `lines`, its job counts as a line of its own.
    fn read(process: u32, user: u32, users: &UserNames, lines: Option<&TypedLines>) -> Option<Self> {
        let lineage = Lineage::read(process, user)?;
        let (mut ancestry, mut typed) = (lineage.ancestry(), None);
        if let Some(((shell, job), now)) = lineage.shell_and_job().zip(current_tick()) {
            let (started, group) = (job.map_or(now, |job| job.started), job.map(|job| job.group));
            typed = lines.map(|lines| {
                let line = lines.line_at(shell, started);
                TypedJob { was_interactive: group.is_some_and(|group| line.is_interactive(group)), line, group }
            });
            ancestry.line = typed.as_ref().map_or_else(|| line_number(shell, started), |job| job.line.number);
            ancestry.started_ms = time_of(started, now);
            // The shell may have read further lines since it started a background job.
            if group.is_none() || group == shell.foreground {
                (ancestry.shell_reads, ancestry.shell_writes) = reads_and_writes(shell).unwrap_or_default();
            }
            // Without a line editor, any read may get a line that was typed ahead.
            let unclear = typed.as_ref().map_or(0, |job| job.line.unclear_inputs());
            ancestry.unclear_inputs = if shell.edits_lines() { unclear } else { ancestry.shell_reads };
            // A program such as `sudo` relays single keys to a terminal of its own, whatever runs there.
            ancestry.is_interactive = typed.as_ref().is_some_and(|job| job.was_interactive)
                && [0, shell.terminal].contains(&lineage.process().terminal);
            if ancestry.is_interactive && lineage.is_helper() {
                ancestry.processes.pop();
            }
        }
        let origin = Origin::new(wire::Origin {
            host: String::new(),
            user: users.name_of(user),
            program: lineage.program().to_owned(),
            command: command_number(lineage.hash()),
            works_in_bursts: typed.as_ref().map_or_else(|| lineage.is_server(), |job| job.was_interactive),
            has_terminal: lineage.process().terminal != 0,
            invoker: lineage.invoker().map_or_default(|invoker| users.name_of(invoker)),
            ancestry: Some(ancestry),
            is_save: false,
        });
        Some(Self { user, runs_commands: lineage.runs_commands(), job: typed, origin })
    }

    fn applies_to(&self, thread: ChangingThread) -> bool {
        let is_current =
            |job: &TypedJob| job.group.is_some_and(|group| job.was_interactive || !job.line.is_interactive(group));
        thread.user.is_none_or(|user| user == self.user) && self.job.as_ref().is_none_or(is_current)
    }

    fn for_request(&mut self, thread: ChangingThread) -> Origin {
        if self.runs_commands && thread.opens {
            self.set_command(command_number(rand::random()));
        }
        self.origin.clone()
    }

    fn set_command(&mut self, command: u64) {
        self.origin = Origin::new(wire::Origin { command, ..self.origin.fields().clone() });
    }
}

impl UserNames {
    fn name_of(&self, user: u32) -> String {
        let known = self.0.lock().get(&user).cloned();
        known.unwrap_or_else(|| {
            let name =
                User::from_uid(Uid::from_raw(user)).ok().flatten().map_or_else(|| user.to_string(), |found| found.name);
            self.0.lock().put(user, name.clone());
            name
        })
    }
}

/// Sets the upper 16 bits, by which an undo of 0.7.0 recognizes the stored origins that have lost their ancestry.
const fn command_number(hash: u64) -> u64 {
    hash | (u64::MAX << 48)
}

/// Returns the user ID with which `thread` accesses files. It is the last of the four.
fn file_user(thread: u32) -> Option<u32> {
    process_field(&read_process_file(thread, "status")?, "Uid:")?.split_whitespace().last()?.parse().ok()
}

/// Returns the user and the ancestry of this process, as a mount would find them.
#[doc(hidden)]
pub fn origin_of_this_process() -> Origin {
    let (users, user) = (UserNames::default(), Uid::effective().as_raw());
    let found = KnownOrigin::read(std::process::id(), user, &users, None).map(|known| known.origin.fields().clone());
    // The masters add the subcommand as the program.
    let (user, program) = (users.name_of(user), String::new());
    Origin::new(wire::Origin { user, program, works_in_bursts: false, ..found.unwrap_or_default() })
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
        assert!(first.program == "cat" && first == second, "{first:?}");
        drop(input);
        child.wait().unwrap();
        let unknown = origin().await;
        assert_eq!((unknown.user.as_str(), unknown.program.as_str(), unknown.command), ("root", "", 0));
    }
}
