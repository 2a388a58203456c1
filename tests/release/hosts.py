"""The hosts of the reference cluster. The caller's own network namespace is the client's host."""

import os
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from commands import run

NAMES = ("a", "b", "c")
DISKS = [f"/mnt/disk{number}" for number in range(1, 5)]
SUBNET = "10.77.0"


@dataclass(frozen=True)
class Host:
    """A network namespace, and a directory with the host's own `etc/cairn` and disks."""

    name: str
    root: Path

    @property
    def network(self) -> str:
        return f"/run/netns/{self.name}"

    @property
    def identity(self) -> str:
        """The variable that makes the host count as a machine of its own, although all hosts share a kernel."""
        return f"CAIRN_MACHINE={self.name}"

    def volumes(self) -> dict[str, Path]:
        """Maps each path that the server uses to the directory that must be mounted there."""
        return {path: self.root / path[1:] for path in ("/etc/cairn", *DISKS)}

    def configure(self, credentials: Path, owner: str) -> None:
        directory = self.volumes()["/etc/cairn"]
        shutil.copytree(credentials, directory / "security", ignore=shutil.ignore_patterns("authority.pem"))
        settings = f"hosts = {list(NAMES)}\ndisks = {DISKS}\nsecurity = 'security'\ns3 = true\n"
        (directory / "server.toml").write_text(settings)
        run("chown", "-R", owner, *self.volumes().values())


def enter_namespaces(*arguments: str | Path) -> Path:
    """Runs this script again with `arguments`, in its own mount, network and process namespaces.

    Returns only in that second run, with a scratch directory in memory.
    """
    if os.getpid() == 1 and "RELEASE_SCRATCH" in os.environ:
        run("mount", "-t", "tmpfs", "--make-shared", "none", os.environ["RELEASE_SCRATCH"])
        return Path(os.environ["RELEASE_SCRATCH"])
    with tempfile.TemporaryDirectory(prefix="cairn-") as scratch:
        # The caller's variables and configuration files could direct a client to a real cluster.
        variables = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": scratch, "RELEASE_SCRATCH": scratch}
        unshare = ["unshare", "--mount", "--net", "--pid", "--kill-child", "--mount-proc"]
        command = [*unshare, sys.executable, "-Bu", Path(sys.argv[0]).resolve(), *arguments]
        sys.exit(subprocess.call(command, env=variables, cwd="/", umask=0o022))


def isolate_system(scratch: Path) -> None:
    """Redirects all changes to the system's directories to memory. The caller must have its own mount namespace."""
    run("mount", "-t", "tmpfs", "none", "/run")
    for directory in ("/etc", "/usr", "/var/lib/dpkg"):
        upper, work = scratch / "upper" / directory[1:], scratch / "overlay" / directory[1:]
        run("mkdir", "-p", upper, work)
        run("mount", "-t", "overlay", "-o", f"lowerdir={directory},upperdir={upper},workdir={work}", "none", directory)
    run("mount", "-t", "tmpfs", "-o", "X-mount.mkdir", "none", "/etc/cairn")


def create_hosts(scratch: Path, host_names: tuple[str, ...] = NAMES) -> list[Host]:
    """Creates the hosts on a bridge, each with empty ext4 disks. Call `isolate_system` first."""
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "switch", "up", "type", "bridge")
    run("ip", "address", "add", f"{SUBNET}.254/24", "dev", "switch")
    hosts, names = [Host(name, scratch / name) for name in host_names], "127.0.0.1 localhost\n"
    for number, host in enumerate(hosts, 1):
        names += f"{SUBNET}.{number} {host.name}\n"
        run("ip", "netns", "add", host.name)
        run("ip", "link", "add", f"to-{host.name}", "type", "veth", "peer", "name", "eth0", "netns", host.name)
        run("ip", "link", "set", f"to-{host.name}", "master", "switch", "up")
        run("ip", "-n", host.name, "address", "add", f"{SUBNET}.{number}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            run("ip", "-n", host.name, "link", "set", link, "up")
        for disk in DISKS:
            create_disk(host.volumes()[disk])
    Path("/etc/hosts").unlink(missing_ok=True)
    Path("/etc/hosts").write_text(names)
    return hosts


def create_disk(path: Path) -> None:
    """Mounts a new, empty disk, whose space is freed when it is unmounted."""
    path.mkdir(parents=True, exist_ok=True)
    run("mkfs.ext4", "-q", "-E", "lazy_journal_init", f"{path}.ext4", "16G")
    run("mount", "-o", "loop,noinit_itable", f"{path}.ext4", path)
    Path(f"{path}.ext4").unlink()
