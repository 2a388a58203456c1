"""Runs steps in a local directory, and records a script with the results that two mounts must give.

This file holds all allowed differences, D1 to D4 of "Differences from a local disk" in
`fs/docs/reference/semantics.md`. A step whose result would depend on D1, D3 or D4 still runs, but after a `sync` of
that one file. Only the writes that `Handle.may_write` rejects are left out, and the reads for which a
handle may keep its version (`Handle.follows`).
"""

import os
import re
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from shell import Shell
from steps import DESCRIPTORS, MOUNTS, OTHER, VOLUME, Step, closing

# The commands that write or lock a file, and close a descriptor of it before they end.
CLOSING_WRITERS = {"write", "empty", "truncate", "try-lock", "echo", "lock", "fill"}
WATCHING = ("watch", "lock-and-watch", "trail")
OPENING = ("open", "start", *WATCHING)
RERUNS = ("rerun", "republish")
EXIT_WAITS_FOR_MAPPINGS = [int(part) for part in re.findall(r"\d+", os.uname().release)[:2]] >= [6, 16]


@dataclass
class Uncommitted:
    """The changes of one mount to one file."""

    is_new: bool = False
    overwrites: bool = False
    sets_mode: bool = False
    # Whether the other mount has changed the file since.
    is_behind: bool = False
    # The appended bytes, while they are cut off the local file for a step of the other mount.
    tail: bytes = b""


def path_of(root: Path, descriptor: int) -> str | None:
    """Returns the current path of an open file or directory, or None if it was deleted or replaced."""
    if os.fstat(descriptor).st_nlink:
        return "./" + os.path.relpath(os.readlink(f"/proc/self/fd/{descriptor}"), root)
    return None


class File:
    """A local file under any name."""

    def __init__(self, root, path):
        self.root, self.descriptor = root, os.open(root / path, os.O_RDWR)
        self.committed_length = self.length()
        self.uncommitted = {}
        # The number of versions that each mount has committed.
        self.versions = dict.fromkeys(MOUNTS, 0)
        self.deleted_by = None
        # The mounts on which a reader may have been pinned to a version.
        self.pinned_on: set[str] = set()

    def length(self):
        return os.fstat(self.descriptor).st_size

    def path(self):
        return path_of(self.root, self.descriptor)

    def commit(self, mount, has_written=False):
        if self.uncommitted.pop(mount, None) or has_written:
            self.versions[mount] += 1
            self.committed_length = self.length()
            self.outdate(OTHER[mount])

    def has_appends_of(self, mount: str) -> bool:
        return mount in self.uncommitted and not self.uncommitted[mount].overwrites

    def outdate(self, mount):
        if mount in self.uncommitted:
            self.uncommitted[mount].is_behind = True

    def switch_to(self, mount):
        """D2: keeps uncommitted appends after all committed bytes, and shows them only to their own mount."""
        hidden, shown = self.uncommitted.get(OTHER[mount]), self.uncommitted.get(mount)
        if hidden and not hidden.overwrites:
            hidden.tail = os.pread(self.descriptor, self.length(), self.committed_length)
            os.ftruncate(self.descriptor, self.committed_length)
        if shown and not shown.overwrites:
            os.pwrite(self.descriptor, shown.tail, self.committed_length)


class Handle(NamedTuple):
    mount: str
    file: File
    how: str
    # The number of versions that the other mount had committed at the open.
    foreign_versions: int
    has_lock: bool

    def follows(self) -> bool:
        """S9: a watcher sees the writes of its own mount. Without a lock, a pinned reader can prevent that."""
        is_free = self.has_lock or self.mount not in self.file.pinned_on
        return is_free and self.may_write() and not self.file.deleted_by

    def may_write(self):
        """Returns false after the other mount deleted the file (D4), or changed it under an overwriter (D3)."""
        other = OTHER[self.mount]
        is_outdated = self.how != ">>" and self.file.versions[other] != self.foreign_versions
        return not is_outdated and self.file.deleted_by != other


class Volume:
    """A bind mount of a file or a directory."""

    def __init__(self, root: Path, mount: str, path: str, file: File | None) -> None:
        self.root, self.mount, self.file = root, mount, file
        self.descriptor = os.open(root / path, os.O_PATH)
        self.known_path = self.path()
        # Whether the file was open for writing when it lost its name, so that S26 and D4 apply.
        self.was_written = False

    def path(self) -> str | None:
        return path_of(self.root, self.descriptor)

    def way_to(self, path: str | None) -> str | None:
        """Returns the shell's path through the bind mount, or None if that does not lead to `path`."""
        own, start = self.path(), f"${{volume[{VOLUME}]}}"
        if self.file:
            return start if path == own else None
        return start + path.removeprefix(own) if own and path and path.startswith(f"{own}/") else None


class Reference:
    def __init__(self, root):
        self.root, self.shell = root, Shell(root, root)
        self.mount = MOUNTS[0]
        self.by_inode, self.handles = {}, {}
        self.volume: Volume | None = None
        # The file of the trailing job, while that has read all its bytes.
        self.trailed: File | None = None
        # Whether a step on the current mount may have left its commit to the release (S17, S102).
        self.needs_release = False
        # The commands with their results.
        self.script = []

    def directories(self):
        return self._paths(os.path.isdir)

    def files(self):
        return self._paths(os.path.isfile)

    def open_files(self):
        return [path for handle in self.handles.values() if (path := handle.file.path())]

    def apply(self, step):
        """Runs a step. Skips one whose descriptor is in the wrong state, so that any subset of steps is valid."""
        if step.holder_fault:
            return self._change_under_lease(step)
        if step.slot == VOLUME:
            return self._attach(step) if step.verb == "attach" else self._detach()
        if step.verb in RERUNS:
            return self._rerun(step)
        way = None
        if step.uses_volume and self.volume:
            if self.volume.file and not self.volume.path():
                return self._use_nameless(step)
            step = step._replace(mount=self.volume.mount, path=self.volume.path() if self.volume.file else step.path)
            way = self.volume.way_to(step.path)
        if step.uses_volume and not step.path:
            return
        handle = self.handles.get(step.slot)
        if step.slot and (handle is None) != (step.verb in OPENING):
            return
        if handle:
            if handle.how == "<" and step.verb not in ("close", "stop", "peek"):
                return
            step = step._replace(mount=handle.mount, how=handle.how, path=handle.file.path())
        for file, use in self._uses(step):
            self._sync_before(step.mount, file, use)
            # D2: only a read of the appended bytes commits them, and other steps may or may not read those.
            if use == "read" and step.verb != "show" and file.has_appends_of(step.mount):
                self.apply(Step(step.mount, "sync", file.path()))
        if step.verb in ("echo", "feed") and not handle.may_write():
            return
        if (step.verb == "peek" and not handle.follows()) or (step.verb in WATCHING and not self._file(step.path)):
            return
        self._switch_to(step.mount)
        if step.verb in ("lock", "try-lock"):
            self._run("released $A && released $B")
        step = self._track_trailer(step)
        command = self._command_on_file_volume(step, way) if way and self.volume.file else step.command(way)
        changed = step.target or step.path
        is_new = self._file(changed) is None
        if step.outage:
            self._run(f"outage {step.outage}")
        succeeded = self._run(command)
        if step.outage:
            self._run("recovered")
        self._record_deletions(step.mount)
        if step.verb in ("close", "stop", "kill"):
            del self.handles[step.slot]
        if (file := self._file(changed)) and (succeeded or step.verb == "try-lock"):
            self._record(step, file, is_new)

    def _record_deletions(self, mount: str) -> None:
        for file in self.by_inode.values():
            if not file.deleted_by and not file.path():
                file.deleted_by = mount
                if self.volume and self.volume.file is file:
                    self.volume.was_written = any(handle.how != "<" for handle in self._handles_of(file))

    def _handles_of(self, file: File) -> list[Handle]:
        return [handle for handle in self.handles.values() if handle.file is file]

    def _attach(self, step: Step) -> None:
        file = self._file(step.path)
        if self.volume or not (file or (self.root / step.path).is_dir()):
            return
        if file:
            # S39: a new file may get another identity at its commit.
            for mount in list(file.uncommitted):
                self.apply(Step(mount, "sync", step.path))
        self._switch_to(step.mount)
        self._run(step.command())
        self.volume = Volume(self.root, step.mount, step.path, file)

    def _detach(self) -> None:
        if self.volume:
            self._run(closing(self.volume.mount, VOLUME).command())
            os.close(self.volume.descriptor)
            self.volume = None

    def _command_on_file_volume(self, step: Step, way: str) -> str:
        """S109: `stat` needs a descriptor if the shell has the file open, and only an open follows a rename at once."""
        command = step._replace(verb="show-open" if step.verb == "show" else step.verb).command(way)
        has_moved, self.volume.known_path = self.volume.known_path != step.path, step.path
        return f": <{way} && {command}" if has_moved else command

    def _use_nameless(self, step: Step) -> None:
        """Reads a file volume that has lost its name. S109 refuses its writes, unlike a disk."""
        if step.verb == "show" and not self.volume.was_written:
            self._switch_to(self.volume.mount)
            self._run(self._command_on_file_volume(step._replace(path=None), self.volume.way_to(None)))

    def _rerun(self, step: Step) -> None:
        """Kills a job during an outage of its mount, and writes its file again through the other mount."""
        handle = self.handles.get(step.slot)
        file = handle and handle.file
        if not file or not file.path() or handle.how != ">" or self._handles_of(file) != [handle]:
            return
        if self.volume and self.volume.file is file:
            self._detach()
        # Each command inherits the shell's descriptors, and its exit would wait for the stopped mount to flush them.
        for slot in DESCRIPTORS:
            if slot in self.handles and self.handles[slot].mount == handle.mount:
                self.apply(closing(handle.mount, slot))
        step = step._replace(mount=OTHER[handle.mount], path=file.path(), how=">")
        self._switch_to(step.mount)
        self._run(step.command())
        del self.handles[step.slot]
        file.uncommitted.clear()
        self._record_deletions(step.mount)
        self._record(step._replace(verb="write"), self._file(step.path), is_new=False)

    def _change_under_lease(self, step: Step) -> None:
        """S121: the other mount opens the changed file without first waiting for its watch."""
        # The silence could make the commit of an open file late (S106).
        self._close_all()
        holder, (silence, election), path = OTHER[step.mount], step.holder_fault, step.target or step.path
        # Each mount first sends its changes, and sees those of the other.
        for mount in (step.mount, holder, step.mount):
            self._switch_to(mount)
        self._run(f"lease {holder} {silence} {election} ${holder}/{path}")
        self.apply(step._replace(holder_fault=None))
        self._run(f"released ${step.mount} && sync ${step.mount}")
        self._run(f"reopen {holder} {silence} ${holder}/{path}")
        # Attributes depend on the watch (S50).
        self.apply(Step(holder, "show", path))

    def _track_trailer(self, step: Step) -> Step:
        """Lets the trailing job read a line only if nothing but committed appends have followed its open (S9, S90)."""
        file = self._file(step.path)
        if step.verb == "trail":
            is_idle = not file.uncommitted and all(handle.how in (">>", "<") for handle in self._handles_of(file))
            self.trailed = file if is_idle else None
        elif not (step.is_trailed or (step.verb, step.how) == ("open", ">>")):
            self.trailed = None
        return step._replace(is_trailed=step.is_trailed and file is not None and file is self.trailed)

    def _close_all(self) -> None:
        self._detach()
        for slot, handle in list(self.handles.items()):
            self.apply(closing(handle.mount, slot))

    def finish(self):
        """Closes all descriptors, and lists the tree through both mounts."""
        self._close_all()
        for mount in (OTHER[self.mount], self.mount):
            self.apply(Step(mount, "tree", "."))
        self.shell.close()
        for file in self.by_inode.values():
            os.close(file.descriptor)

    def _uses(self, step):
        """Returns the files on which the result of a step depends, each with the way in which the step uses it."""
        verb = step.verb
        if verb in ("close", "stop", "kill", "sync") or not step.path:
            return []
        if verb in ("show", "copy", "peek", *WATCHING):
            use = "read"
        elif verb in ("chmod", "lock", "try-lock"):
            use = "mode" if verb == "chmod" else "lock"
        elif step.how == ">>":
            use = "append" if verb in ("write", "echo", "feed") else "open"
        elif verb in CLOSING_WRITERS:
            use = "overwrite"
        elif step.slot:
            use = "open" if step.how in ("<", "<>") else "overwrite-and-keep-open"
        else:
            use = "delete" if verb == "remove" else "name"
        uses = [(step.path, use), (step.target, "overwrite" if verb == "copy" else "delete")]
        if verb in ("list", "remove", "rmdir", "move"):
            directory = self.root / (step.target or step.path)
            uses += [(path, use) for path in self.files() if directory in (self.root / path).parents]
        return [(file, use) for path, use in uses if (file := self._file(path))]

    def _sync_before(self, mount, file, use):
        if theirs := file.uncommitted.get(OTHER[mount]):
            # D1: the other mount's uncommitted changes are invisible.
            is_invisible = (theirs.is_new and use != "append") or (theirs.sets_mode and use in ("read", "mode"))
            # D3: only appends are merged.
            conflicts = (theirs.overwrites and use not in ("name", "mode")) or use == "overwrite-and-keep-open"
            # D4: a deletion does not discard them.
            if is_invisible or conflicts or use == "delete":
                self.apply(Step(OTHER[mount], "sync", file.path()))
        # D1 and D3: a mount with uncommitted changes stays on its version.
        ours = file.uncommitted.get(mount)
        if ours and ours.is_behind and use.startswith(("read", "overwrite")):
            self.apply(Step(mount, "sync", file.path()))

    def _record(self, step, file, is_new):
        """Tracks which changes are uncommitted after a step (S16 to S20, S28, S36, S79)."""
        mount, verb = step.mount, step.verb
        is_open = any(other[:2] == (mount, file) and other.how != "<" for other in self.handles.values())
        self.needs_release |= (is_open and not file.length()) or not EXIT_WAITS_FOR_MAPPINGS
        if verb in OPENING:
            has_lock = verb == "lock-and-watch"
            self.handles[step.slot] = Handle(mount, file, step.how, file.versions[OTHER[mount]], has_lock)
            if step.how == "<" and file.length() and not has_lock:
                file.pinned_on.add(mount)
        if verb == "start":
            # The shell closes its own descriptor before the job writes.
            earlier_length = file.length() - max(step.width, len(step.label)) - 1
            if earlier_length:
                file.commit(mount)
            file.committed_length = earlier_length
        if verb in ("start", "feed") or (verb == "open" and (is_new or step.how == ">")):
            changes = file.uncommitted.setdefault(mount, Uncommitted())
            changes.is_new |= is_new
            changes.overwrites |= step.how != ">>"
        elif verb == "chmod":
            file.outdate(OTHER[mount])
            if mount in file.uncommitted:
                file.uncommitted[mount].sets_mode = True
        elif verb in ("sync", "move", "truncate", "fill"):
            file.commit(mount, has_written=verb in ("truncate", "fill"))
        elif verb == "show" and file.has_appends_of(mount) and file.length() > file.committed_length:
            file.commit(mount)
        elif verb not in ("show", "lock") and step.how != "<":
            if file.length() or not is_open or mount not in file.uncommitted:
                file.commit(mount, has_written=verb in ("write", "echo", "copy") or (verb, step.how) == ("empty", ">"))
            else:
                file.uncommitted[mount].overwrites |= step.how != ">>"

    def _switch_to(self, mount):
        if mount != self.mount:
            if self.needs_release:
                self._run(f"released ${self.mount}")
            self.needs_release = False
            self._run(f"switch ${self.mount} ${mount}")
            self.mount = mount
            for file in self.by_inode.values():
                file.switch_to(mount)

    def _run(self, command):
        result = self.shell.run(command)
        self.script.append((command, result))
        return result.succeeded

    def _file(self, path):
        if not path or not (self.root / path).is_file():
            return None
        inode = (self.root / path).stat().st_ino
        if inode not in self.by_inode:
            self.by_inode[inode] = File(self.root, path)
        return self.by_inode[inode]

    def _paths(self, has_type):
        return sorted(f"./{path.relative_to(self.root)}" for path in self.root.rglob("*") if has_type(path))
