//! Finds the command to which a process belongs: the child of the nearest shell, with its descendants and the processes
//! that are piped to it.
//!
//! It reads only texts and link targets in `/proc`, which the kernel produces without calling a file system. Some reads
//! wait for a process in `execve`, which may wait for a flush on this mount. So no FUSE thread may call this module.

use std::fs;

use super::process::{process_field, read_process_file};

/// Maximum number of ancestors that are examined.
const ANCESTORS_LIMIT: usize = 64;
/// Maximum number of a shell's newest children that are examined for pipes.
const SIBLINGS_LIMIT: usize = 64;
/// The programs whose children are daemons, like those of process 1.
const SUPERVISORS: [&str; 9] = [
    "systemd",
    "containerd-shim",
    "conmon",
    "docker-init",
    "tini",
    "dumb-init",
    "supervisord",
    "runsv",
    "s6-supervise",
];
/// The programs that run a command as another user, possibly in a new session.
const USER_SWITCHERS: [&str; 4] = ["sudo", "su", "doas", "runuser"];
/// The positions of fields in `/proc/PID/stat`, counted after the parenthesized name.
const PARENT_FIELD: usize = 1;
const SESSION_FIELD: usize = 3;
const TERMINAL_FIELD: usize = 4;
const FLAGS_FIELD: usize = 6;
const THREADS_FIELD: usize = 17;
const START_FIELD: usize = 19;
/// The flag `PF_FORKNOEXEC`.
const FORK_FLAG: u32 = 0x40;

/// The way in which a program relates to the processes that it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Each child is a command, and so is each redirection.
    Shell,
    /// Each child is a command, and so is each burst of its own work.
    Interpreter,
    /// All children belong to its command, even shells. A subshell that is a stage of a pipeline is one too.
    Repeater,
    Other,
}

impl Kind {
    fn of(program: &str) -> Self {
        match program.trim_end_matches(|last: char| last.is_ascii_digit() || last == '.') {
            "sh" | "ash" | "bash" | "dash" | "zsh" | "ksh" | "mksh" | "csh" | "tcsh" | "fish" | "nu" | "pwsh" => {
                Self::Shell
            }
            "python" | "perl" | "ruby" | "php" | "node" | "lua" => Self::Interpreter,
            "find" | "xargs" | "fd" | "fdfind" => Self::Repeater,
            _ => Self::Other,
        }
    }
}

/// The state of one process.
#[derive(Debug, Clone)]
pub(super) struct Process {
    id: u32,
    parent: u32,
    session: u32,
    has_terminal: bool,
    /// Whether it still runs the program of its parent, like a subshell or a worker of a pool.
    is_fork: bool,
    threads: u32,
    /// The clock ticks from the boot to the start, which distinguish processes with the same ID.
    started: u64,
    /// The name that the kernel has for it.
    name: String,
    kind: Kind,
}

/// A fact by which the processes of one command recognize each other, even after some have exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Link {
    Process { id: u32, started: u64 },
    Pipe { parent: u32, inode: u64, is_read: bool },
}

/// The command of a process.
#[derive(Debug)]
pub(super) struct Command {
    /// The topmost process above the given one, then the other stages of its pipeline and the ends of their pipes.
    pub(super) links: Vec<Link>,
    /// Whether the process is a shell that runs commands of its own.
    pub(super) is_shell: bool,
    pub(super) works_in_bursts: bool,
    pub(super) has_terminal: bool,
    /// The parent of the topmost process.
    parent: Option<Process>,
}

impl Command {
    /// Returns the other user whose shell has started the command of `user`, through shells and programs such as `su`.
    pub(super) fn invoker(&self, user: u32) -> Option<u32> {
        let ancestors = std::iter::successors(self.parent.clone(), |process| Process::read(process.parent));
        let shells = ancestors.take(ANCESTORS_LIMIT).filter(|process| !process.switches_user());
        let shells = shells.take_while(|process| matches!(process.kind, Kind::Shell | Kind::Repeater));
        shells.filter_map(|shell| shell.user()).find(|other| *other != user)
    }
}

impl Link {
    /// Returns the link that another process of the command has. Successive commands may share one end of a pipe.
    pub(super) const fn counterpart(self) -> Self {
        match self {
            Self::Pipe { parent, inode, is_read } => Self::Pipe { parent, inode, is_read: !is_read },
            process @ Self::Process { .. } => process,
        }
    }
}

impl Process {
    /// Returns `None` if the process has exited or is not visible.
    pub(super) fn read(id: u32) -> Option<Self> {
        let stat = read_process_file(id, "stat")?;
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<&str> = fields.split_ascii_whitespace().collect();
        let number = |position: usize| -> Option<u32> { fields.get(position)?.parse().ok() };
        // A script has the name of its file, so only the executable shows that it is a shell.
        let of_executable = || {
            let path = fs::read_link(format!("/proc/{id}/exe")).ok()?;
            Some(Kind::of(path.file_name()?.to_str()?.trim_end_matches(" (deleted)")))
        };
        let kind =
            Some(Kind::of(name)).filter(|kind| *kind != Kind::Other).or_else(of_executable).unwrap_or(Kind::Other);
        let (parent, is_fork) = (number(PARENT_FIELD)?, number(FLAGS_FIELD)? & FORK_FLAG != 0);
        let is_stage = kind == Kind::Shell && is_fork && !pipe_ends(id, parent, inherited_pipes(parent)).is_empty();
        Some(Self {
            id,
            parent,
            is_fork,
            session: number(SESSION_FIELD)?,
            has_terminal: *fields.get(TERMINAL_FIELD)? != "0",
            threads: number(THREADS_FIELD)?,
            started: fields.get(START_FIELD)?.parse().ok()?,
            name: name.to_owned(),
            kind: if is_stage { Kind::Repeater } else { kind },
        })
    }

    /// Returns the first word of the name. A process that sets its title may put its arguments there.
    pub(super) fn program(&self) -> &str {
        self.name.split_whitespace().next().unwrap_or_default()
    }

    pub(super) fn command(&self) -> Command {
        let (top, parent) = self.top(Self::read);
        let runs_alone = top.kind != Kind::Repeater;
        let is_daemon = parent.as_ref().is_some_and(Self::is_init);
        // A subshell in a pipeline may be the start script of a server.
        let is_script = (runs_alone || top.is_fork) && self.kind == Kind::Interpreter;
        let mut links = vec![top.link()];
        links
            .extend(parent.as_ref().filter(|_| !is_daemon).map(|parent| pipeline(&top, parent.id)).unwrap_or_default());
        Command {
            links,
            // A shell forks before it opens the redirections of a program.
            is_shell: runs_alone && self.kind == Kind::Shell && !self.is_fork,
            works_in_bursts: is_daemon || is_script,
            has_terminal: top.has_terminal && !is_daemon,
            parent,
        }
    }

    /// Returns the topmost process of the command, and its parent if that is visible.
    fn top(&self, read: impl Fn(u32) -> Option<Self>) -> (Self, Option<Self>) {
        let mut top = self.clone();
        for _ in 0..ANCESTORS_LIMIT {
            let Some(parent) = read(top.parent) else { break };
            top = match parent.kind {
                Kind::Repeater => parent,
                Kind::Other if parent.switches_user() => parent,
                Kind::Interpreter if top.is_fork && parent.session == top.session => parent,
                // A server with threads, or one that opens sessions, starts unrelated commands.
                Kind::Other if parent.session == top.session && parent.threads == 1 && !parent.is_init() => parent,
                Kind::Shell => match read(parent.parent).filter(|above| above.kind == Kind::Repeater) {
                    Some(repeater) => repeater,
                    None => return (top, Some(parent)),
                },
                Kind::Interpreter | Kind::Other => return (top, Some(parent)),
            };
        }
        (top, None)
    }

    fn switches_user(&self) -> bool {
        USER_SWITCHERS.contains(&self.name.as_str())
    }

    /// Returns the real user ID.
    fn user(&self) -> Option<u32> {
        process_field(&read_process_file(self.id, "status")?, "Uid:")?.split_whitespace().next()?.parse().ok()
    }

    fn is_init(&self) -> bool {
        (self.kind == Kind::Other && self.id == 1) || SUPERVISORS.contains(&self.name.as_str())
    }

    const fn link(&self) -> Link {
        Link::Process { id: self.id, started: self.started }
    }
}

/// Returns the inode number of the pipe that a process has as `descriptor`.
fn pipe_of(process: u32, descriptor: u8) -> Option<u64> {
    let target = fs::read_link(format!("/proc/{process}/fd/{descriptor}")).ok()?;
    target.to_str()?.strip_prefix("pipe:[")?.strip_suffix(']')?.parse().ok()
}

/// Returns the pipes of a script, which all its commands inherit.
fn inherited_pipes(parent: u32) -> [Option<u64>; 3] {
    [0, 1, 2].map(|descriptor| pipe_of(parent, descriptor))
}

/// Returns the links of the pipes that `parent` has made for the input and the output of `process`.
fn pipe_ends(process: u32, parent: u32, inherited: [Option<u64>; 3]) -> Vec<Link> {
    let end = |(descriptor, is_read)| {
        let inode = pipe_of(process, descriptor).filter(|inode| !inherited.contains(&Some(*inode)))?;
        Some(Link::Pipe { parent, inode, is_read })
    };
    [(0, true), (1, false)].into_iter().filter_map(end).collect()
}

/// Returns the links of the pipes of `first`, and of the children of `parent` that pipes connect with it.
fn pipeline(first: &Process, parent: u32) -> Vec<Link> {
    let inherited = inherited_pipes(parent);
    let ends_of = |process| pipe_ends(process, parent, inherited);
    let mut links = ends_of(first.id);
    if links.is_empty() {
        return links;
    }
    let children = read_process_file(parent, &format!("task/{parent}/children")).unwrap_or_default();
    let siblings = children.split_ascii_whitespace().rev().filter_map(|id| id.parse::<u32>().ok());
    let mut others: Vec<_> =
        siblings.filter(|id| *id != first.id).take(SIBLINGS_LIMIT).map(|id| (id, ends_of(id))).collect();
    while let Some(next) = others.iter().position(|(_, ends)| ends.iter().any(|end| links.contains(&end.counterpart())))
    {
        let (id, ends) = others.swap_remove(next);
        links.extend(Process::read(id).as_ref().map(Process::link).into_iter().chain(ends));
    }
    links
}

#[cfg(test)]
mod tests {
    use super::{Kind, Process};

    /// Returns the program of the topmost process of the command of the last one. A `!` begins a session.
    fn top(ancestry: &str) -> String {
        let (mut processes, mut session) = (Vec::new(), 0);
        for (id, name) in (1..).zip(ancestry.split(' ')) {
            session += u32::from(name.starts_with('!'));
            let name = name.trim_start_matches('!').replace('_', " ");
            let threads = if name == "java" { 20 } else { 1 };
            let (parent, kind) = (id - 1, Kind::of(&name));
            processes.push(Process {
                id,
                parent,
                session,
                has_terminal: false,
                is_fork: false,
                threads,
                started: 0,
                kind,
                name,
            });
        }
        processes.last().unwrap().top(|id| processes.iter().find(|one| one.id == id).cloned()).0.program().to_owned()
    }

    #[test]
    fn command_begins_below_the_nearest_shell_script_or_server() {
        for (ancestry, expected) in [
            ("init !bash sh rm", "rm"),
            ("init !bash sudo git rm", "sudo"),
            ("init !bash find sh mv", "find"),
            ("init !bash find sudo !sudo rm", "find"),
            ("init !bash sudo !sudo bash rm", "rm"),
            ("init !bash npm_exec_secret", "npm"),
            ("init !bash python3.11 rm", "rm"),
            ("init !java rm", "rm"),
            ("init !sshd !rsync receiver", "rsync"),
            ("init orphan", "orphan"),
        ] {
            assert_eq!(top(ancestry), expected, "{ancestry}");
        }
    }
}
