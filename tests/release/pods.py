"""Runs pods with runc, in place of a kubelet. Supports only the fields that the chart uses."""

import base64
import itertools
import os
import re
import subprocess
import tempfile
from pathlib import Path

from commands import TIMEOUT_SECONDS, Command, attempt, expect, run, spawn, wait_until
from control_plane import Json, get
from hosts import SUBNET, Host, create_disk
from installations import Image

# Each start of a pod takes the next address of the subnet.
ADDRESSES = (f"{SUBNET}.{number}" for number in itertools.count(10))


class Pod:
    """The pod of one name, on its host."""

    spec: Json
    process: subprocess.Popen[bytes]

    def __init__(self, name: str, host: Host, image: Image) -> None:
        self.name, self.host, self.image = name, host, image
        self.log = host.root.with_suffix(".log")

    def start(self) -> None:
        """Starts the API server's current pod, at a new address."""
        self.spec = get("pod", self.name)["spec"]
        self.change_address()
        container, security = self.spec["containers"][0], self.spec["securityContext"]
        sources = {volume["name"]: self.prepare(volume) for volume in self.spec["volumes"]}
        volumes = [
            (sources[mount["name"]], mount["mountPath"], "ro" if mount.get("readOnly") else "rw")
            for mount in container["volumeMounts"]
        ]
        process = {
            "args": container.get("command", self.image.settings["Entrypoint"]) + container.get("args", []),
            "env": self.image.settings["Env"] + self.variables(),
            "user": {"uid": security["runAsUser"], "gid": security["runAsGroup"]},
        }
        self.process = spawn(self.log, *self.image.run_command(self.host, volumes, process))

    def change_address(self) -> None:
        address, host, table = next(ADDRESSES), self.host.name, Path("/etc/hosts")
        run("ip", "-n", host, "address", "flush", "dev", "eth0")
        run("ip", "-n", host, "address", "add", f"{address}/24", "dev", "eth0")
        line = f"{address} {host} {self.spec['hostname']}.{self.spec['subdomain']}.default.svc.cluster.local"
        table.write_text(re.sub(rf"^\S+ {host}\b.*", line, table.read_text(), flags=re.MULTILINE))

    def variables(self) -> list[str]:
        values: dict[str, str] = {}
        for entry in self.spec["containers"][0]["env"]:
            if "valueFrom" in entry:
                values[entry["name"]] = {"metadata.name": self.name}[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                values[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda match: values[match[1]], entry.get("value", ""))
        return [f"{name}={value}" for name, value in values.items()]

    def prepare(self, volume: Json) -> Path:
        """Returns the directory of a volume. As under a kubelet, root owns it, and the pod's group may use it."""
        if claim := volume.get("persistentVolumeClaim"):
            path = self.host.root / get("pvc", claim["claimName"])["metadata"]["uid"]
            if not path.exists():
                create_disk(path)
        else:
            path = Path(tempfile.mkdtemp(dir=self.host.root))
        os.chown(path, 0, self.spec["securityContext"]["fsGroup"])
        path.chmod(0o2775)
        if secret := volume.get("secret"):
            data = get("secret", secret["secretName"])["data"]
            (path / "..data").mkdir()
            for item in secret.get("items", [{"key": key, "path": key} for key in data]):
                file = path / item["path"]
                file.symlink_to(f"..data/{item['path']}")
                file.write_bytes(base64.b64decode(data[item["key"]]))
                file.chmod(secret["defaultMode"])
        return path

    def inside(self, *command: str) -> Command:
        return ["runc", "exec", self.image.container(self.host), *command]

    def is_ready(self) -> bool:
        expect(self.process.poll() is None, f"{self.name} exited")
        return attempt(*self.inside(*self.spec["containers"][0]["readinessProbe"]["exec"]["command"])).returncode == 0

    def wait_until_redundant(self) -> None:
        run(*self.inside("cairn", "ready", "--wait", "--redundant", "--timeout", f"{TIMEOUT_SECONDS - 10}s"))

    def stop(self) -> None:
        self.process.terminate()
        code = self.process.wait(self.spec["terminationGracePeriodSeconds"])
        expect(code == 0, f"{self.name} exited with {code} after SIGTERM")


def start_pods(*pods: Pod) -> None:
    for pod in pods:
        pod.start()
    for pod in pods:
        wait_until(f"{pod.name} is ready", pod.is_ready)
