"""The forms in which Cairn is released. Each installs itself, and starts a server in its own way."""

import json
import re
import shlex
import shutil
from abc import ABC, abstractmethod
from pathlib import Path

from commands import Command, attempt, expect, run
from hosts import Host

CHECKOUT = Path(__file__).resolve().parents[2]

# A directory, its path in a container, and a mount option.
Volume = tuple[Path, str, str]


class Installation(ABC):
    """An installed Cairn: `program` is the client, and the servers run as `owner`, given as USER:GROUP."""

    program: Path
    owner: str

    @abstractmethod
    def server_command(self, host: Host) -> Command:
        """Returns a command that runs the host's server, passes signals to it, and exits with its exit code."""

    @abstractmethod
    def remove(self) -> None:
        """Uninstalls Cairn."""


def on_host(host: Host, owner: str, command: Command) -> Command:
    """Wraps a command so that it runs as `owner`, with the host's network and directories."""
    user, group = owner.split(":")
    script = 'mount --bind "$0/etc/cairn" /etc/cairn && mount --rbind "$0/mnt" /mnt && exec "$@"'
    enter: Command = ["nsenter", f"--net={host.network}", "unshare", "--mount", "sh", "-c", script, host.root]
    enter = ["env", host.identity, *enter]
    return [*enter, "setpriv", "--reuid", user, "--regid", group, "--clear-groups", "--no-new-privs", *command]


class Binary(Installation):
    """Only the program, as `cargo install` delivers it."""

    def __init__(self, file: Path, _scratch: Path) -> None:
        self.program, self.owner = Path("/usr/local/bin/cairn"), "nobody:nogroup"
        run("install", "-D", file, self.program.with_suffix(".new"))
        self.program.with_suffix(".new").replace(self.program)

    def server_command(self, host: Host) -> Command:
        return on_host(host, self.owner, [self.program, "server", "--config", "/etc/cairn/server.toml"])

    def remove(self) -> None:
        self.program.unlink()


class Package(Installation):
    """The Debian package. Servers run with the command and the user of its unit, but without systemd."""

    # Triggers would write outside the isolated directories. Minimal systems configure dpkg to omit documents.
    DPKG = ("dpkg", "--log=/dev/null", "--no-triggers", "--path-include=*")

    def __init__(self, file: Path, _scratch: Path) -> None:
        run(*self.DPKG, "--install", file)
        differences = run("dpkg", "--verify", "cairn")
        expect(not differences, f"installed files do not match their checksums:\n{differences}")
        run("diff", "-r", CHECKOUT / "fs/docs", "/usr/share/doc/cairn/manual")
        unit = Path("/usr/lib/systemd/system/cairn-server.service").read_text()
        self.unit = dict(re.findall(r"^(\w+)=(.*)", unit, re.MULTILINE))
        self.program, self.owner = Path("/usr/bin/cairn"), f"{self.unit['User']}:{self.unit['User']}"

    def server_command(self, host: Host) -> Command:
        return on_host(host, self.owner, [*shlex.split(self.unit["ExecStart"])])

    def remove(self) -> None:
        run(*self.DPKG, "--purge", "cairn")
        expect(not self.program.exists(), f"purging the package left {self.program}")


class Image(Installation):
    """The OCI image. runc runs its default command, with a read-only root and without capabilities."""

    def __init__(self, file: Path, scratch: Path) -> None:
        self.bundle, self.prefix = scratch / "bundle", scratch.name
        # The archive must be valid in both of its formats.
        run("skopeo", "copy", f"docker-archive:{file}", f"dir:{scratch}/docker")
        run("skopeo", "copy", f"oci-archive:{file}", f"oci:{scratch}/oci:cairn")
        run("umoci", "unpack", "--image", f"{scratch}/oci:cairn", self.bundle)
        self.settings = json.loads(run("skopeo", "inspect", "--config", "--raw", f"oci-archive:{file}"))["config"]
        expect(self.settings["StopSignal"] == "SIGTERM", "the image's stop signal is not SIGTERM")
        self.program, self.owner = self.bundle / "rootfs/usr/bin/cairn", self.settings["User"]

    def container(self, host: Host) -> str:
        """Returns a name that is unique on this machine, because it also names a cgroup."""
        return f"{self.prefix}-{host.name}"

    def server_command(self, host: Host) -> Command:
        volumes = [(host.root / "etc/cairn", "/etc/cairn", "ro"), (host.root / "mnt", "/mnt", "rslave")]
        return self.run_command(host, volumes, {})

    def run_command(self, host: Host, volumes: list[Volume], process: dict[str, object]) -> Command:
        """Returns a command that runs a container. `process` overrides those settings of the OCI runtime."""
        spec = json.loads((self.bundle / "config.json").read_text())
        if not (host.root / "rootfs").exists():
            shutil.copytree(self.bundle / "rootfs", host.root / "rootfs")
        spec["root"] = {"path": "rootfs", "readonly": True}
        spec["process"] |= {"terminal": False, "capabilities": {}, "rlimits": []} | process
        spec["process"]["env"] = [*spec["process"]["env"], host.identity]
        for namespace in spec["linux"]["namespaces"]:
            if namespace["type"] == "network":
                namespace["path"] = host.network
        for source, path, option in [(Path("/etc/hosts"), "/etc/hosts", "ro"), *volumes]:
            options = ["rbind", option]
            spec["mounts"].append({"type": "bind", "source": str(source), "destination": path, "options": options})
        (host.root / "config.json").write_text(json.dumps(spec))
        return ["runc", "run", "--bundle", host.root, self.container(host)]

    def health(self, host: Host) -> tuple[int, str]:
        """Returns the exit code and the output of the image's health check."""
        result = attempt("runc", "exec", self.container(host), *self.settings["Healthcheck"]["Test"][1:])
        return result.returncode, result.stdout

    def remove(self) -> None:
        for container in run("runc", "list", "--quiet").split():
            run("runc", "delete", "--force", container)
