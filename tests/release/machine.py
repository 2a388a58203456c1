"""A machine with a real systemd: a container with a network of its own, whose disk outlasts a reboot."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from commands import TIMEOUT_SECONDS, Command, attempt, expect, run, wait_until


class Machine:
    """The container, with its root file system in `scratch`."""

    def __init__(self, scratch: Path) -> None:
        self.root, self.console = scratch / "root", scratch / "console"
        self.name = scratch.name.replace("_", "-") + "-check"
        self.spawner: subprocess.Popen[bytes] | None = None
        # With control groups of its own, systemd-nspawn needs no systemd on the host.
        mounts = (line.split() for line in run("findmnt", "-nro", "TARGET,FSTYPE,OPTIONS").splitlines())
        self.groups = [
            Path(path, self.name) for path, kind, options in mounts if kind == "cgroup2" or "name=systemd" in options
        ]

    def write(self, path: str, text: str) -> None:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def boot(self) -> None:
        """Returns when the early boot is complete. Services may still be starting."""
        command: Command = ["systemd-nspawn", "--boot", "--directory", self.root, "--machine", self.name]
        command += ["--register=no", "--keep-unit", "--private-network", "--link-journal=no", "--resolv-conf=off"]
        command += ["--console=read-only", "--bind=/dev/fuse"]
        with self.console.open("ab") as log:
            spawner = self.spawner = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, preexec_fn=self._join_groups
            )

        def has_booted() -> bool:
            expect(spawner.poll() is None, "systemd-nspawn exited during the boot")
            return self._init() is not None and self.succeeds("systemctl is-active basic.target")

        wait_until("the machine has booted", has_booted)

    def connect(self, bridge: str, address: str) -> None:
        """Gives the running machine a link to `bridge`."""
        link = f"v{self._init()}"
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", str(self._init()))
        run("ip", "link", "set", link, "master", bridge, "up")
        self.run(f"ip address add {address} dev eth0; ip link set eth0 up")

    def run(self, script: str) -> str:
        return run(*self._shell(script))

    def succeeds(self, script: str) -> bool:
        return attempt(*self._shell(script)).returncode == 0

    def shut_down(self) -> None:
        assert self.spawner is not None
        # systemd-nspawn turns SIGTERM into an orderly shutdown.
        self.spawner.terminate()
        self.spawner.wait(TIMEOUT_SECONDS)
        self.cut_power()

    def cut_power(self) -> None:
        if self.spawner is not None and self.spawner.poll() is None:
            os.kill(self._init() or self.spawner.pid, signal.SIGKILL)
            self.spawner.wait(TIMEOUT_SECONDS)
        for group in self.groups:
            for directory, _, _ in os.walk(group, topdown=False):
                os.rmdir(directory)

    def _join_groups(self) -> None:
        for group in self.groups:
            group.mkdir()
            (group / "cgroup.procs").write_text(str(os.getpid()))

    def _init(self) -> int | None:
        assert self.spawner is not None
        found = attempt("pgrep", "--parent", str(self.spawner.pid), "--exact", "systemd").stdout
        return int(found) if found else None

    def _shell(self, script: str) -> Command:
        variables = ["env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"]
        return ["nsenter", "--all", f"--target={self._init()}", *variables, "bash", "-ec", script]


@contextmanager
def new_machine(base: Path) -> Iterator[Machine]:
    """Creates a machine that is switched off. Its changes to the tree `base` stay in memory."""
    with ExitStack() as cleanup:
        scratch = Path(cleanup.enter_context(TemporaryDirectory(prefix="cairn-")))
        run("mount", "-t", "tmpfs", "-o", "size=16G,mode=700", "none", scratch)
        cleanup.callback(run, "umount", "--recursive", scratch)
        machine = Machine(scratch)
        run("install", "-d", scratch / "upper", scratch / "work", machine.root)
        layers = f"lowerdir={base},upperdir={scratch}/upper,workdir={scratch}/work"
        run("mount", "-t", "overlay", "-o", layers, "none", machine.root)
        cleanup.callback(machine.cut_power)
        yield machine
