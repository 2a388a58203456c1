#!/usr/bin/env python3
"""Starts and stops the package's units as systemd would: `systemctl VERB [--now] UNIT...`.

Honours ExecStart, Environment, User, UMask, StateDirectory, the start limit and Restart=on-failure. Keeps its files in
/var/lib.
"""

import configparser
import os
import pathlib
import pwd
import re
import select
import signal
import socket
import subprocess
import sys
import time

VERBS = {"enable": "start", "disable": "stop"}
# Waits of RestartSec are this much shorter. The start limit is not scaled, so it is reached no later than under systemd.
RESTART_SPEEDUP = 50
READY_SECONDS = 60
DEFAULTS = {
    "StartLimitIntervalSec": "10s",
    "StartLimitBurst": "5",
    "Environment": "",
    "User": "root",
    "UMask": "0022",
    "StateDirectoryMode": "0755",
    "Restart": "no",
    "RestartSec": "0",
    "RestartPreventExitStatus": "",
}


def settings_of(unit):
    template, at, instance = unit.partition("@")
    parser = configparser.ConfigParser(interpolation=None)
    parser.optionxform = str
    parser.read_string(pathlib.Path(f"/etc/systemd/system/{template}{at}.service").read_text().replace("%i", instance))
    return DEFAULTS | dict(parser["Unit"]) | dict(parser["Service"])


def seconds(text):
    number, unit = re.fullmatch(r"(\d+)(s|min|h|)", text).groups()
    return int(number) * {"": 1, "s": 1, "min": 60, "h": 3600}[unit]


def file_of(unit, kind):
    return pathlib.Path(f"/var/lib/{unit}.{kind}")


def count_start(unit, settings):
    """Records a start, manual or automatic. Returns False if the start limit forbids it."""
    file, now = file_of(unit, "starts"), time.monotonic()
    earlier = map(float, file.read_text().split()) if file.exists() else []
    recent = [start for start in earlier if now - start < seconds(settings["StartLimitIntervalSec"])]
    if len(recent) >= int(settings["StartLimitBurst"]):
        return False
    with file.open("a") as starts:
        print(now, file=starts)
    return True


def prepare_state_directory(settings, user):
    """Like systemd, changes the owner of the contents only if the directory itself has another owner."""
    directory = pathlib.Path("/var/lib", settings["StateDirectory"])
    directory.mkdir(exist_ok=True)
    directory.chmod(int(settings["StateDirectoryMode"], 8))
    if directory.stat().st_uid != user.pw_uid:
        for path in [directory, *directory.rglob("*")]:
            os.chown(path, user.pw_uid, user.pw_gid, follow_symlinks=False)


def spawn(unit, settings, notify):
    user = pwd.getpwnam(settings["User"])
    if "StateDirectory" in settings:
        prepare_state_directory(settings, user)
    variables = dict(variable.split("=", 1) for variable in settings["Environment"].split())
    with file_of(unit, "log").open("ab") as log:
        return subprocess.Popen(
            settings["ExecStart"].replace("/usr/bin/", "/usr/local/sbin/").split(),
            stdout=log,
            stderr=log,
            cwd="/",
            env={"NOTIFY_SOCKET": notify, "CAIRN_MACHINE": socket.gethostname(), **variables},
            user=user.pw_uid,
            group=user.pw_gid,
            extra_groups=[],
            umask=int(settings["UMask"], 8),
        )


def supervise(unit, settings, report):
    """Runs the daemon and restarts it until SIGTERM. Calls `report` with the outcome of each start."""
    notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    address = file_of(unit, "notify")
    address.unlink(missing_ok=True)
    notify.bind(str(address))
    address.chmod(0o666)
    stops = []
    signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
    while not stops:
        if not count_start(unit, settings):
            return report("start-limit-hit")
        daemon = spawn(unit, settings, str(address))
        while daemon.poll() is None and not stops:
            if select.select([notify], [], [], 0.02)[0] and b"READY=1" in notify.recv(100):
                report("ready")
        daemon.terminate()
        code = daemon.wait()
        report(f"exit code {code}")
        if code == 0 or settings["Restart"] != "on-failure" or str(code) in settings["RestartPreventExitStatus"].split():
            return None
        time.sleep(seconds(settings["RestartSec"]) / RESTART_SPEEDUP)
    return None


def start(unit):
    if supervisor_of(unit):
        return
    settings, log = settings_of(unit), file_of(unit, "log")
    outcome, reporter = socket.socketpair(type=socket.SOCK_DGRAM)
    supervisor = os.fork()
    if supervisor == 0:
        os.setsid()
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        for stream in (1, 2):
            os.dup2(os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND), stream)
        waiting = [reporter]
        # `systemctl start` waits only for the first outcome.
        supervise(unit, settings, lambda text: waiting and waiting.pop().send(text.encode()))
        sys.exit()
    file_of(unit, "pid").write_text(str(supervisor))
    first = outcome.recv(100).decode() if select.select([outcome], [], [], READY_SECONDS)[0] else "timeout"
    if first != "ready":
        sys.exit(f"{unit} failed to start ({first}): {log.read_text()}")


def supervisor_of(unit):
    """Returns the id of the unit's supervisor, or None if it does not run."""
    try:
        process = int(file_of(unit, "pid").read_text())
        state = pathlib.Path(f"/proc/{process}/stat").read_text().rsplit(")")[-1].split()[0]
    except (FileNotFoundError, ProcessLookupError):
        return None
    return None if state == "Z" else process


def stop(unit):
    if supervisor := supervisor_of(unit):
        os.kill(supervisor, signal.SIGTERM)
    while supervisor_of(unit):
        time.sleep(0.02)
    file_of(unit, "pid").unlink(missing_ok=True)


verb, *units = [word for word in sys.argv[1:] if word != "--now"]
for name in units:
    match VERBS.get(verb, verb):
        case "start" if verb == "enable" and "--now" not in sys.argv:
            settings_of(name)
        case "start":
            start(name)
        case "stop":
            stop(name)
        case "restart":
            stop(name)
            start(name)
        case other:
            sys.exit(f"{other} is not known here")
