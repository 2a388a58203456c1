"""The API server and the controllers of Kubernetes, on the loopback of the caller's network namespace."""

import json
import secrets
from pathlib import Path
from typing import Any

from commands import attempt, run, spawn, wait_until
from hosts import SUBNET

CONTROLLERS = "statefulset,serviceaccount,garbagecollector,pvc-protection"

Json = dict[str, Any]


def start_control_plane(home: Path) -> None:
    """Starts the programs, which end with the caller's process namespace, and configures kubectl and Helm."""
    token, key = secrets.token_hex(), home / "accounts.key"
    (home / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    run("openssl", "genrsa", "-out", key)
    spawn(home / "etcd.log", "etcd", f"--data-dir={home}/etcd")
    flags = {
        "etcd-servers": "http://127.0.0.1:2379",
        # The cache needs a newer etcd.
        "watch-cache": "false",
        "bind-address": "127.0.0.1",
        "advertise-address": f"{SUBNET}.254",
        "cert-dir": home,
        "token-auth-file": home / "tokens.csv",
        "service-cluster-ip-range": "10.78.0.0/24",
        "service-account-issuer": "https://localhost",
        "service-account-key-file": key,
        "service-account-signing-key-file": key,
    }
    spawn(home / "api-server.log", "kube-apiserver", *(f"--{name}={value}" for name, value in flags.items()))
    authority = f"--certificate-authority={home}/apiserver.crt"
    run("kubectl", "config", "set-cluster", "test", "--server=https://127.0.0.1:6443", authority)
    run("kubectl", "config", "set-credentials", "test", f"--token={token}")
    run("kubectl", "config", "set-context", "test", "--cluster=test", "--user=test")
    run("kubectl", "config", "use-context", "test")
    wait_until("the API server is ready", lambda: attempt("kubectl", "get", "--raw=/readyz").returncode == 0)
    manager = ["kube-controller-manager", "--leader-elect=false", "--secure-port=0", f"--controllers={CONTROLLERS}"]
    spawn(home / "controllers.log", *manager, f"--kubeconfig={home}/.kube/config")
    get("serviceaccount", "default")
    run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")


def get(kind: str, name: str) -> Json:
    """Waits until an object exists, and returns it."""
    return json.loads(run("kubectl", "wait", "--for=create", "--timeout=100s", "--output=json", f"{kind}/{name}"))
