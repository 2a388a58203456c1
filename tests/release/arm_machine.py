"""An emulated ARM machine with Debian's kernel, and a root file system in memory. Its only link is a tap device."""

import os
import select
import shutil
import subprocess
import time
from pathlib import Path

from commands import CheckFailed, Command, expect, run

# The processor of the Raspberry Pi 4 has only the first version of the instruction set.
PROCESSOR = "cortex-a72"
TIMEOUT_SECONDS = 600
MODULES = ("virtio_mmio", "virtio_net", "virtio_blk", "crc32c_generic", "ext4", "fuse")
DISK_COUNT = 3
# Follows the output of each command, with its exit code.
MARK = "EXIT CODE "

INIT = f"""#!/bin/bash
export PATH=/usr/sbin:/usr/bin HOME=/tmp
busybox mount -t devtmpfs none /dev
busybox mount -t proc none /proc
busybox mount -t sysfs none /sys
ln -s /proc/self/fd /dev/fd
busybox --install -s
stty -echo -onlcr
echo "{MARK}0"
while read -r line; do
    bash -e -o pipefail -c "$line" </dev/null
    echo "{MARK}$?"
done
"""


def module_files(system: Path) -> set[Path]:
    """Returns the files of `MODULES`, and of the modules that they need."""
    files = {path.stem.replace("-", "_"): path for path in system.glob("usr/lib/modules/**/*.ko")}
    found, wanted = set(), list(MODULES)
    while wanted:
        path = files[wanted.pop().replace("-", "_")]
        found.add(path)
        needed = path.read_bytes().split(b"\0depends=")[1].split(b"\0")[0].decode()
        wanted += filter(None, needed.split(","))
    return found


def write_initramfs(system: Path, files: dict[str, Path], scratch: Path) -> Path:
    """Archives the tree `system` without its unused modules and documents, and with `files` added."""
    tree, archive = scratch / "initramfs", scratch / "initramfs.cpio"
    omitted = shutil.ignore_patterns("boot", "modules", "*.dtb", "doc", "locale", "gconv")
    shutil.copytree(system, tree, symlinks=True, ignore=omitted)
    for path, source in (files | {str(path.relative_to(system)): path for path in module_files(system)}).items():
        (tree / path).parent.mkdir(parents=True, exist_ok=True)
        run("cp", "-r", source, tree / path)
    for directory in ("dev", "proc", "run", "sys", "tmp"):
        (tree / directory).mkdir(exist_ok=True)
    (tree / "etc/passwd").write_text("root:x:0:0::/tmp:/bin/bash\n")
    (tree / "etc/group").write_text("root:x:0:\n")
    (tree / "init").write_text(INIT)
    (tree / "init").chmod(0o755)
    run("sh", "-c", 'cd "$0" && find . | cpio --quiet --create --format=newc >"$1"', tree, archive)
    shutil.rmtree(tree)
    return archive


class ArmMachine:
    """Boots the unpacked packages `system` with the unpacked `qemu`. Its disks /dev/vda to /dev/vdc are empty."""

    def __init__(self, qemu: Path, system: Path, files: dict[str, Path], tap: str, scratch: Path) -> None:
        libraries = qemu / "usr/lib/x86_64-linux-gnu"
        command: Command = [
            *(libraries / "ld-linux-x86-64.so.2", "--library-path", libraries, qemu / "usr/bin/qemu-system-aarch64"),
            *("-machine", "virt", "-cpu", PROCESSOR, "-smp", "2", "-m", "3G", "-nodefaults", "-no-reboot"),
            *("-display", "none", "-serial", "stdio", "-append", "console=ttyAMA0 loglevel=1 panic=-1"),
            *("-kernel", next(system.glob("boot/vmlinuz-*")), "-initrd", write_initramfs(system, files, scratch)),
            *("-netdev", f"tap,id=link,ifname={tap},script=no,downscript=no"),
            *("-device", "virtio-net-device,netdev=link"),
        ]
        for number in range(DISK_COUNT):
            disk = scratch / f"arm-{number}.ext4"
            run("mkfs.ext4", "-q", "-E", "lazy_journal_init", disk, "16G")
            command += ["-drive", f"if=none,id=disk{number},format=raw,file={disk}"]
            command += ["-device", f"virtio-blk-device,drive=disk{number}"]
        reading, self.input = os.pipe()
        self.output, writing = os.pipe()
        self.process = subprocess.Popen(command, stdin=reading, stdout=writing, stderr=writing)
        os.close(reading)
        os.close(writing)
        self.result("the boot")
        self.run(f"busybox depmod; busybox modprobe -a {' '.join(MODULES)}")

    def run(self, line: str) -> str:
        """Returns the output of one line of bash, which must succeed."""
        os.write(self.input, f"{line}\n".encode())
        return self.result(f"`{line}`")

    def result(self, step: str) -> str:
        text, deadline = "", time.monotonic() + TIMEOUT_SECONDS
        while MARK not in text or not text.endswith("\n"):
            is_readable = select.select([self.output], [], [], max(0, deadline - time.monotonic()))[0]
            data = os.read(self.output, 1 << 16) if is_readable else b""
            if not data:
                raise CheckFailed(f"the ARM machine {'stopped' if is_readable else 'hangs'} during {step}:\n{text}")
            text += data.decode(errors="replace")
        output, _, code = text.rpartition(MARK)
        expect(int(code) == 0, f"{step} exited with {int(code)} on the ARM machine:\n{output}")
        return output

    def power_off(self) -> None:
        self.process.kill()
        self.process.wait()
