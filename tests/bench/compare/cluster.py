"""Starts, measures and removes one system, through its script in `peers/`."""

import contextlib
import os
import shutil
import signal
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import contents
import counters
import slow_disk
import slow_link
import syncs
from machine import CompareError, cpu_clocks, namespace_file, run
from plans import LOCAL_DISK, Plan, System
from rows import Row
from s3 import S3Client

SCRIPTS = Path(__file__).resolve().parents[1] / "peers"
WARM_UP_BYTES = contents.MIB


@dataclass(frozen=True)
class Settings:
    cairn: Path
    # Holds the data of the running system.
    directory: Path
    is_trial: bool
    namespace: str = "cairn-compare"

    @property
    def client_namespace(self) -> str:
        """Holds the mount if the plan has a slow link."""
        return f"{self.namespace}-client"


@dataclass
class Measurement:
    amount: float = 0
    seconds: float = 0
    cpu_seconds: float = 0
    user_bytes: int = 0
    counted_bytes: counters.Sample = field(default_factory=dict)


class Cluster:
    def __init__(self, system: System, plan: Plan, settings: Settings) -> None:
        self.system, self.plan, self.settings = system, plan, settings
        self.directory = settings.directory / system.script
        self.mount = self.directory / "mnt"
        self.rows = [row for row in plan.rows if system.column(row)]
        self.namespaces = [settings.namespace, settings.client_namespace][: 2 if plan.has_slow_link else 1]
        self.measurements: dict[Row, Measurement] = {}
        self.evidence: dict[str, syncs.Evidence] = {}
        self.pids: list[int] = []
        self.bind_mounts: list[Path] = []
        self.is_overdue = False

    def script(self, action: str, *arguments: str) -> str:
        variables = {
            "CAIRN_PROGRAM": str(self.settings.cairn),
            "CAIRN_PEER_NAMESPACE": self.settings.namespace,
            "CAIRN_PEER_CLIENT_NAMESPACE": self.namespaces[-1],
            "CAIRN_PEER_TLS": "all" if self.plan.has_tls else "none",
            "CAIRN_PEER_DISKS": self.system.disk_set,
            "CAIRN_PEER_MOUNT_OPTION": self.system.mount_option.format(directory=self.directory),
        }
        script = SCRIPTS / f"{self.system.script}.sh"
        return run("bash", script, action, self.directory, *arguments, variables=variables)

    @contextlib.contextmanager
    def hardware(self) -> Iterator[None]:
        """Provides the directory, the namespaces, the link and the disks."""
        with contextlib.ExitStack() as stack:
            stack.callback(clean_up, self.settings)
            self.directory.mkdir(parents=True)
            for namespace in self.namespaces:
                run("ip", "netns", "add", namespace)
                run("ip", "-n", namespace, "link", "set", "lo", "up")
            if self.plan.has_slow_link:
                stack.enter_context(slow_link.connect(*self.namespaces))
            for number, directories in enumerate(self.system.disks if self.plan.has_slow_disks else ()):
                disk = self.disk(number)
                stack.enter_context(slow_disk.mount(disk))
                for name in directories:
                    (disk / name).mkdir(parents=True)
                    # MinIO refuses a symbolic link.
                    run("mount", "--mkdir", "--bind", disk / name, self.directory / name)
                    self.bind_mounts.append(self.directory / name)
            yield

    def disk(self, number: int) -> Path:
        return self.directory / f"slow-{number}"

    def probe_hardware(self) -> str:
        """Returns a sentence with the speed of the emulated link or disk."""
        with self.hardware():
            if self.plan.has_slow_link:
                return slow_link.probe(*self.namespaces)
            return slow_disk.probe(self.disk(0))

    def measure(self, limit_s: float) -> None:
        """Runs one round. After `limit_s`, the daemons are killed, which also ends a call that hangs in the mount."""
        watchdog = threading.Timer(limit_s, self.abort)
        with self.hardware():
            try:
                watchdog.start()
                self.run_rows()
            except Exception as error:
                self.keep_logs()
                if self.is_overdue:
                    raise CompareError(f"stopped at the time limit of {limit_s:.0f} s") from error
                raise
            finally:
                watchdog.cancel()
                watchdog.join()
                self.stop()

    def abort(self) -> None:
        self.is_overdue = True
        self.keep_logs()
        self.stop()

    def stop(self) -> None:
        # The script cannot remove a mount point.
        while self.bind_mounts:
            run("umount", "--lazy", self.bind_mounts.pop())
        self.script("down")

    def keep_logs(self) -> None:
        for log in self.directory.glob("*.log"):
            with contextlib.suppress(FileNotFoundError):
                shutil.copy(log, self.settings.directory.with_name(f"failed-{self.system.script}-{log.name}"))

    def run_rows(self) -> None:
        self.start("up", "both" if any(row.uses_s3 for row in self.rows) else "directories")
        # No row pays for the first connections of the mount.
        if self.system.mount_title:
            contents.write_synced(self.mount / "warm-up", WARM_UP_BYTES)
        for row in self.rows:
            self.settle()
            row.before_restart(self)
        # The restart follows, so the traced writes affect no row.
        if self.plan.checks_syncs and self.system.durability:
            self.check_syncs(self.system.durability)
        self.restart()
        for row in self.rows:
            self.settle()
            row.after_restart(self)

    def check_syncs(self, durability: syncs.Durability) -> None:
        self.settle()
        processes = self.script("processes")
        if not all(row.uses_s3 for row in self.rows):
            self.evidence |= syncs.check_mount(processes, durability, self.mount)
        if any(row.uses_s3 for row in self.rows):
            self.evidence |= syncs.check_s3(processes, durability, self.s3())

    def restart(self) -> None:
        self.check_running()
        self.start("restart")
        if self.system.mount_title:
            contents.read(self.mount / "warm-up", WARM_UP_BYTES)

    def start(self, *action: str) -> None:
        self.script(*action)
        self.pids = [int(pid) for name in self.namespaces for pid in run("ip", "netns", "pids", name).split()]

    def settle(self) -> None:
        """Writes the dirty pages of the previous row."""
        self.check_running()
        if not self.settings.is_trial:
            os.sync()

    def check_running(self) -> None:
        """Fails unless the system is still mounted, so that no row measures the directory below the mount."""
        has_mount = self.system.mount_title and self.system != LOCAL_DISK
        if self.is_overdue or (has_mount and not os.path.ismount(self.mount)):
            raise CompareError("the system has stopped")

    def s3(self) -> S3Client:
        return S3Client(self.directory, self.settings.namespace)

    def drop_page_cache(self) -> None:
        if not self.settings.is_trial:
            Path("/proc/sys/vm/drop_caches").write_text("3")

    @contextlib.contextmanager
    def timed(self, row: Row, amount: float, user_bytes: int = 0) -> Iterator[None]:
        """Adds the time, the CPU time and the counted bytes of the block to the row."""
        measurement = self.measurements.setdefault(row, Measurement())
        with self.counted(row, measurement.counted_bytes):
            before, start = cpu_clocks(self.pids), time.monotonic()
            yield
            seconds, after = time.monotonic() - start, cpu_clocks(self.pids)
            self.check_running()
        measurement.amount += amount
        measurement.user_bytes += user_bytes
        measurement.seconds += seconds
        measurement.cpu_seconds += sum(after[pid] - before[pid] for pid in after.keys() & before.keys())

    @contextlib.contextmanager
    def counted(self, row: Row, totals: counters.Sample) -> Iterator[None]:
        """Adds the block's bytes to `totals`. Counting device bytes ends with a restart, so no file may stay open."""
        if not row.counters:
            yield
            return
        device_before = self.device_bytes() if set(row.counters) & set(counters.DEVICE) else {}
        before = counters.of_daemons(self.settings.namespace, self.pids)
        yield
        counted = counters.since(before, counters.of_daemons(self.settings.namespace, self.pids))
        if device_before:
            # A starting node writes its logged cells to a table. Stopping it would interrupt its compactions.
            self.wait_for_device()
            self.restart()
            counted |= counters.since(device_before, self.device_bytes())
        for counter in counted.keys() & row.counters:
            totals[counter] = totals.get(counter, 0) + counted[counter]

    def device_bytes(self) -> counters.Sample:
        self.wait_for_device()
        return counters.of_device(self.directory)

    def wait_for_device(self) -> None:
        if not self.settings.is_trial:
            counters.wait_until_idle(self.directory)


def clean_up(settings: Settings) -> None:
    """Removes the namespaces, mounts and data of a round, also those that a killed run has left."""
    for namespace in (settings.namespace, settings.client_namespace):
        if namespace_file(namespace).exists():
            for pid in run("ip", "netns", "pids", namespace).split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            run("ip", "netns", "delete", namespace)
    for target in reversed(run("findmnt", "--list", "--noheadings", "--output", "TARGET").splitlines()):
        if Path(target).is_relative_to(settings.directory):
            run("umount", "--lazy", "--no-canonicalize", target)
    # GlusterFS also has state outside its directory.
    if (gluster := settings.directory / "gluster").exists():
        run("bash", SCRIPTS / "gluster.sh", "down", gluster, variables={"CAIRN_PEER_NAMESPACE": settings.namespace})
    if settings.directory.exists():
        shutil.rmtree(settings.directory)
