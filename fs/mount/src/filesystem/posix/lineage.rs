//! Finds the ancestors of a process, up to the interactive shell at which its job was typed, or to its session's
//! leader.
//!
//! It reads only texts and link targets in `/proc`, which the kernel produces without calling a file system. Some reads
//! wait for a process in `execve`, which may wait for a flush on this mount. So no FUSE thread may call this module.

use std::collections::HashSet;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::sync::LazyLock;

use cairn_proto::{Origin, wire};
use nix::libc::{SIGCHLD, SIGTSTP, SIGTTOU, SIGWINCH};
use procfs_core::FromRead;
use procfs_core::process::{Stat, StatFlags};

use super::process::{process_field, read_process_file};

/// Maximum number of ancestors that are examined.
const ANCESTORS_LIMIT: usize = 64;
/// The clock ticks within which a program starts its helpers.
const HELPER_START_TICKS: u64 = 100;

/// Distinguishes processes that had the same ID and start time in another boot.
static BOOT_ID: LazyLock<Vec<u8>> = LazyLock::new(|| fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default());
/// The file names of the host's shells. Another shell counts as a program, so that an undo asks more often.
static SHELLS: LazyLock<HashSet<String>> = LazyLock::new(|| {
    let listed = fs::read_to_string("/etc/shells").unwrap_or_default();
    let names = listed.lines().filter(|line| line.starts_with('/')).filter_map(|line| line.rsplit('/').next());
    names.chain(["sh"]).map(str::to_owned).collect()
});

/// The state of one process.
#[derive(Debug, Clone, Default)]
pub(super) struct Process {
    pub(super) id: u32,
    parent: u32,
    pub(super) group: u32,
    session: u32,
    /// The device number of the controlling terminal, or 0.
    pub(super) terminal: u64,
    /// The process group that may read from that terminal.
    pub(super) foreground: Option<u32>,
    pub(super) is_asleep: bool,
    /// Whether it still runs the program of its parent, like a subshell or a worker of a pool.
    is_fork: bool,
    /// The clock ticks from the boot to the start, which distinguish processes with the same ID.
    pub(super) started: u64,
    ignored_signals: u64,
    caught_signals: u64,
    /// The name that the kernel has for it.
    name: String,
}

/// A process, with the facts that take further reads.
#[derive(Debug, Clone, Default)]
struct Member {
    process: Process,
    /// The IDs of the process and of its session in its own PID namespace, where a command finds the same ones.
    inner_id: u32,
    inner_session: u32,
    /// The number of PID namespaces in which it has an ID.
    namespaces: usize,
    /// The real user ID.
    user: u32,
    is_shell: bool,
}

/// A process and its ancestors.
#[derive(Debug)]
pub(super) struct Lineage {
    /// The topmost first, and never empty. The forks of a program other than a shell count as that program.
    members: Vec<Member>,
    /// Whether the first member is an interactive shell.
    is_typed: bool,
    /// The nearest other user than root among all ancestors, or else another user whose interactive shell it has.
    other_user: Option<u32>,
}

impl Process {
    /// Returns `None` if the process has exited or is not visible.
    pub(super) fn read(id: u32) -> Option<Self> {
        let stat = Stat::from_read(read_process_file(id, "stat")?.as_bytes()).ok()?;
        Some(Self {
            id,
            parent: stat.ppid.try_into().ok()?,
            group: stat.pgrp.try_into().ok()?,
            session: stat.session.try_into().ok()?,
            terminal: stat.tty_nr.try_into().unwrap_or(0),
            foreground: stat.tpgid.try_into().ok(),
            is_asleep: stat.state == 'S',
            is_fork: stat.flags & StatFlags::PF_FORKNOEXEC.bits() != 0,
            started: stat.starttime,
            ignored_signals: stat.sigignore,
            caught_signals: stat.sigcatch,
            name: stat.comm,
        })
    }

    /// Returns whether it controls the jobs of a terminal. Such a shell must not be stopped when it changes the
    /// foreground.
    const fn is_interactive_shell(&self) -> bool {
        let stops = signal_bit(SIGTSTP) | signal_bit(SIGTTOU);
        self.terminal != 0
            && self.group == self.id
            && !self.is_fork
            && self.ignored_signals & stops == stops
            && self.caught_signals & signal_bit(SIGCHLD) != 0
    }

    /// Returns whether it follows the size of its window, as a shell with a line editor must.
    pub(super) const fn edits_lines(&self) -> bool {
        self.caught_signals & signal_bit(SIGWINCH) != 0
    }
}

impl Member {
    fn read(id: u32) -> Option<Self> {
        let (process, status) = (Process::read(id)?, read_process_file(id, "status")?);
        let innermost = |name| process_field(&status, name)?.split_whitespace().last()?.parse().ok();
        // A script has the name of its file, so only the executable shows that it is a shell.
        let runs_shell = || {
            let path = fs::read_link(format!("/proc/{id}/exe")).ok()?;
            Some(SHELLS.contains(path.file_name()?.to_str()?.trim_end_matches(" (deleted)")))
        };
        Some(Self {
            inner_id: innermost("NSpid:").unwrap_or(id),
            inner_session: innermost("NSsid:").unwrap_or(process.session),
            namespaces: process_field(&status, "NSpid:").map_or(1, |ids| ids.split_whitespace().count()),
            user: process_field(&status, "Uid:")?.split_whitespace().next()?.parse().ok()?,
            is_shell: SHELLS.contains(&process.name) || process.is_interactive_shell() || runs_shell() == Some(true),
            process,
        })
    }

    fn hash(&self) -> u64 {
        hash_on_host((self.inner_id, self.process.started))
    }
}

impl Lineage {
    /// Reads the lineage of the process `id`, which acts as `user`.
    pub(super) fn read(id: u32, user: u32) -> Option<Self> {
        Self::find(id, user, Member::read)
    }

    fn find(id: u32, user: u32, read: impl Fn(u32) -> Option<Member>) -> Option<Self> {
        let ancestors = std::iter::successors(read(id), |member| read(member.process.parent));
        let mut members: Vec<Member> = ancestors.take(ANCESTORS_LIMIT).collect();
        let session = members.first()?.process.session;
        let other_user = members.iter().map(|member| member.user).find(|other| *other != user && *other != 0);
        // A command in a container sees no ancestor outside it.
        let namespaces = members[0].namespaces;
        members.retain(|member| member.namespaces == namespaces);
        // A session belongs to the script that opened it, as with `setsid`.
        let is_top = |pair: &[Member]| pair[0].process.session != pair[1].process.session && !pair[1].is_shell;
        // `sudo` opens a session with a terminal of its own, and stays a part of the typed line.
        let detached = members.windows(2).position(|pair| is_top(pair) && pair[0].process.terminal == 0);
        let shell = members.iter().position(|member| member.process.is_interactive_shell());
        let shell = shell.filter(|shell| detached.is_none_or(|detached| *shell <= detached));
        let top = shell.or_else(|| members.windows(2).position(is_top));
        members.truncate(top.map_or(usize::MAX, |top| top + 1));
        if shell.is_none() && members.last()?.process.id != session {
            // The parent of an orphan has exited, but its session still names the shell.
            members.extend(read(session).filter(|it| it.namespaces == namespaces && it.process.is_interactive_shell()));
        }
        let is_typed = members.last()?.process.is_interactive_shell();
        members.reverse();
        members.dedup_by(|child, parent| child.process.is_fork && !child.is_shell && !parent.is_shell);
        // One place remains for a session whose leader has exited.
        let excess = members.len().saturating_sub(Origin::PROCESSES_LIMIT - 1);
        members.drain(members.len() - 1 - excess..members.len() - 1);
        // A line that root has typed stays root's.
        let other_user = other_user.or_else(|| Some(members[0].user).filter(|typist| is_typed && *typist != user));
        Some(Self { members, is_typed, other_user })
    }

    fn own(&self) -> &Member {
        &self.members[self.members.len() - 1]
    }

    pub(super) fn process(&self) -> &Process {
        &self.own().process
    }

    /// Returns the interactive shell, and the first process of the job unless the shell itself is the caller.
    pub(super) fn shell_and_job(&self) -> Option<(&Process, Option<&Process>)> {
        self.is_typed.then(|| (&self.members[0].process, self.members.get(1).map(|job| &job.process)))
    }

    /// Returns the first word of the name. A process that sets its title may put its arguments there.
    pub(super) fn program(&self) -> &str {
        self.process().name.split_whitespace().next().unwrap_or_default()
    }

    /// Returns a number that identifies the process on this host.
    pub(super) fn hash(&self) -> u64 {
        self.own().hash()
    }

    /// Returns the user who has started the process as another one, as with `sudo`.
    pub(super) const fn invoker(&self) -> Option<u32> {
        self.other_user
    }

    /// Returns whether the process is a shell that runs commands. A shell forks before it opens a program's
    /// redirections.
    pub(super) fn runs_commands(&self) -> bool {
        self.own().is_shell && !self.process().is_fork
    }

    /// Returns whether the process is a daemon, or answers the requests of the program that started it.
    pub(super) fn is_server(&self) -> bool {
        let is_channel = |descriptor| {
            let target = descriptor_target(self.process().id, descriptor);
            target.is_some_and(|target| target.is_relative())
        };
        let is_command = self.members.iter().rev().nth(1).is_some_and(|parent| parent.is_shell);
        !self.own().is_shell && (self.process().parent == 1 || (!is_command && is_channel(0) && is_channel(1)))
    }

    /// Returns whether the process is a server that its job has started along with itself, as `sftp` does.
    pub(super) fn is_helper(&self) -> bool {
        let [_, job, own] = &self.members[..] else { return false };
        own.process.started <= job.process.started + HELPER_START_TICKS && self.is_server()
    }

    /// Returns the processes and the shells among them.
    pub(super) fn ancestry(&self) -> wire::Ancestry {
        let top = &self.members[0];
        let mut entries: Vec<(u64, bool)> =
            self.members.iter().map(|member| (member.hash(), member.is_shell)).collect();
        if !self.is_typed {
            // Orphans must find the same number after their leader has exited.
            let namespace = fs::read_link(format!("/proc/{}/ns/pid", self.process().id));
            let session =
                hash_on_host((namespace.or_else(|_| fs::read_link("/proc/self/ns/pid")).ok(), top.inner_session));
            if top.process.id == top.process.session {
                entries[0].0 = session;
            } else {
                entries.insert(0, (session, false));
            }
        }
        wire::Ancestry {
            processes: entries.iter().map(|(hash, _)| u32::try_from(hash >> u32::BITS).unwrap_or_default()).collect(),
            shells: entries.iter().rev().fold(0, |bits, (_, is_shell)| (bits << 1) | u32::from(*is_shell)),
            ..wire::Ancestry::default()
        }
    }
}

/// Returns a number for `value` on which all mounts and commands of this host agree, until it reboots.
pub(super) fn hash_on_host(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&*BOOT_ID, value).hash(&mut hasher);
    hasher.finish().max(1)
}

/// Returns the path of a descriptor. That of a pipe or a socket is relative.
pub(super) fn descriptor_target(process: u32, descriptor: u8) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{process}/fd/{descriptor}")).ok()
}

const fn signal_bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

#[cfg(test)]
mod tests {
    use super::{Lineage, Member, Process};

    /// Returns the lineage of the last process. `!` begins a session, `$` marks an interactive shell, `+` a fork,
    /// and `-` a process without a terminal.
    fn lineage(ancestry: &str) -> String {
        let (mut members, mut session) = (Vec::new(), 1);
        for (id, word) in (1..).zip(ancestry.split(' ')) {
            session = if word.contains('!') { id } else { session };
            let name = word.trim_start_matches(['!', '$', '+', '-']).to_owned();
            let signals = if word.contains('$') { u64::MAX } else { 0 };
            let is_shell = name.ends_with("sh");
            let process = Process {
                id,
                parent: id - 1,
                group: id,
                session,
                terminal: u64::from(!word.trim_start_matches('!').starts_with('-')),
                is_fork: word.contains('+'),
                ignored_signals: signals,
                caught_signals: signals,
                name,
                ..Process::default()
            };
            members.push(Member { process, is_shell, ..Member::default() });
        }
        let read = |id| members.iter().find(|member| member.process.id == id).cloned();
        let found = Lineage::find(members.last().unwrap().process.id, 0, read).unwrap();
        let names: Vec<&str> = found.members.iter().map(|member| member.process.name.as_str()).collect();
        format!("{}{}", if found.is_typed { "$ " } else { "" }, names.join(" "))
    }

    #[test]
    fn lineage_begins_at_the_nearest_interactive_shell_or_at_the_session() {
        for (ancestry, expected) in [
            ("init !$bash make sh rm", "$ bash make sh rm"),
            ("init !$bash sudo !+sudo rm", "$ bash sudo rm"),
            ("init !$bash sudo !+sudo $zsh rm", "$ zsh rm"),
            ("init !$bash +bash rsync +rsync", "$ bash bash rsync"),
            ("init !$bash agent !-bash -rm", "bash rm"),
            ("init !cron !sh rm", "sh rm"),
            ("init !cron !sh !rm", "sh rm"),
            ("init !sshd !sftp-server", "sftp-server"),
        ] {
            assert_eq!(lineage(ancestry), expected, "{ancestry}");
        }
        let deep = lineage(&format!("init !$bash {}rm", "sh ".repeat(50)));
        assert!(deep.starts_with("$ bash sh") && deep.ends_with("sh rm") && deep.split(' ').count() == 32, "{deep}");
    }
}
