"""The shell commands of the differential test, and the generator that chooses them."""

import random
from collections.abc import Iterator
from typing import NamedTuple

MOUNTS = ("A", "B")
DIRECTORIES = ("d", "e", "d/s", "e/s")
NAMES = ("log", "log.1", "f")
DESCRIPTORS = (20, 21, 22)
JOBS = (23, 24, 25)
WATCHERS = (26, 27)
VOLUME, TRAILER = 28, 29
OTHER = dict(zip(MOUNTS, reversed(MOUNTS)))
MASTERS, NODES = "master-1 master-2 master-3", "node-1 node-2 node-3"
DAEMONS = (MASTERS, NODES, f"{MASTERS} {NODES}")
# The steps that commit an open file. They must outlast any outage, while the others have a deadline.
WAITING_VERBS = ("echo", "close", "stop")
# Most lines are short. The others exceed the limit of inline data, or a row.
WIDTHS = (0,) * 12 + (5_000,) * 3 + (300_000,)
COPIERS = ("cp", "cp", "copy_ranges")

COMMANDS = {
    "write": "line {label} {width} {how}{path}",
    "empty": ": {how}{path}",
    "truncate": "truncate -s {width} {path}",
    "create-lock": "(set -C; : >{path})",
    "create-pid-file": "(set -C; line {label} 0 >{path})",
    "try-lock": "flock -n 9 9>>{path}",
    "open": "exec {slot}{how}{path}",
    "echo": "line {label} {width} >&{slot}",
    "lock": "flock -n {slot}",
    "close": "exec {slot}>&-",
    "start": "start {slot} {how}{path} && feed {slot} {label} {width}",
    "feed": "feed {slot} {label} {width}",
    "stop": "stop {slot}",
    "kill": "slay {slot}",
    "rerun": "strand {slot} {other} && line {label} {width} >{path}; rescue {slot} {other}",
    "republish": "strand {slot} {other} && line {label} {width} >{path}~ && mv {path}~ {path}; rescue {slot} {other}",
    "attach": "attach {slot} {path}",
    "trail": "trail {slot} {path}",
    "show-open": "show_open <{path}",
    "fill": "fill {path} {label} {width}",
    "watch": "watch {slot} {path}",
    "lock-and-watch": "watch {slot} {path} ${mount}/../guard",
    "peek": "peek {slot}",
    "show": "show {path}",
    "copy": "{how} {path} {target}",
    "chmod": "chmod {how} {path}",
    "move": "mv -T {path} {target}",
    "remove": "rm -r {path}",
    "mkdir": "mkdir -m {how} {path}",
    "rmdir": "rmdir {path}",
    "symlink": "ln -sT {label} {path}",
    "list": "ls -A {path}",
    "sync": "sync {path}",
    "tree": "tree {path}",
}


class Fault(NamedTuple):
    """The fault of a mount with a lease, as the prelude's `lease` takes it."""

    silence: str
    election: str


FAULTS = [Fault(silence, election) for silence in ("none", "pause", "cut") for election in ("none", "elect")]


class Step(NamedTuple):
    mount: str
    verb: str
    path: str = None
    target: str = None
    # A redirection operator, a mode, or one of `COPIERS`.
    how: str = None
    # The number of a descriptor or a job.
    slot: int = None
    label: str = None
    width: int = 0
    # The arguments of an `outage` that begins just before the step.
    outage: str | None = None
    # Whether the step reaches its path through the bind mount, if that leads there.
    uses_volume: bool = False
    # Whether the job that trails the file reads the step's line.
    is_trailed: bool = False
    # If this is set, the other mount has a lease on the step's files and this fault, and opens them after the step.
    holder_fault: Fault | None = None

    def command(self, path: str | None = None) -> str:
        """Returns the shell command. `path` is another way to the step's path."""
        paths = {"path": path or f"${self.mount}/{self.path}", "target": f"${self.mount}/{self.target}"}
        command = COMMANDS[self.verb].format(**{**self._asdict(), **paths}, other=OTHER[self.mount])
        return f"{command} && more {TRAILER}" if self.is_trailed else command


def closing(mount, slot):
    return Step(mount, "close" if slot in DESCRIPTORS else "stop", slot=slot)


def generate(seed, actions, reference):
    """Yields the steps of a seed. The caller applies each one to `reference` before it requests the next."""
    chance = random.Random(seed)
    yield Step("A", "mkdir", "d", how="700")
    yield from share_rows(chance, "./d")
    # Two of eight seeds have one slow outage. The pause exceeds the deadline of a mount's requests.
    slow = {6: f"kill 0 {MASTERS}", 7: f"pause 35 {chance.choice(DAEMONS)}"}.get(seed % 8)
    for number in range(actions):
        # Two other seeds have a killed job whose commit an outage delays.
        again = {4: "rerun", 5: "republish"}.get(seed % 8) if number == actions // 2 else None
        for step in choose_action(chance, f"w{number}", reference, again):
            handle = reference.handles.get(step.slot)
            if slow and step.verb in WAITING_VERBS and handle and handle.mount in handle.file.uncommitted:
                step, slow = step._replace(outage=slow), None
            elif chance.random() < 0.03:
                step = step._replace(outage=f"pause 0.1 {chance.choice(DAEMONS)}")
            yield step
    yield from read_in_order(chance)
    yield Step("A", "mkdir", "./shared", how="755")
    yield from share_rows(chance, "./shared")
    yield from change_under_leases(chance, reference, is_brief=seed == 0)


def change_under_leases(chance: random.Random, reference, is_brief: bool) -> Iterator[Step]:
    """Yields steps that change files on which the other mount has a lease."""
    # A silent holder gets no lease until the next election, so in this order no step waits for one.
    last = [Fault("cut", "elect"), Fault("pause", "none"), Fault("cut", "none")]
    faults = [Fault("none", "none"), Fault("none", "elect"), *([] if is_brief else chance.choices(FAULTS, k=6)), *last]
    for number, fault in enumerate(faults):
        mount, label = MOUNTS[number % 2], f"leased{number}"
        file = chance.choice([path for path in reference.files() if not path.startswith("./shared/")])
        new = f"{file.rsplit('/', 1)[0]}/{label}"
        write = Step(mount, "write", file, how=">", label=label, width=chance.choice(WIDTHS))
        *preparation, change = chance.choice(
            [
                [write],
                [write._replace(how=chance.choice([">>", "1<>"]))],
                [write._replace(path=new)],
                [write._replace(verb="truncate")],
                [write._replace(path=new), Step(mount, "move", new, file)],
                [Step(mount, "remove", file)],
            ]
            if number
            else [[Step(mount, "chmod", file, how="604")]]
        )
        yield from preparation
        yield change._replace(holder_fault=fault)


def share_rows(chance: random.Random, directory: str) -> Iterator[Step]:
    """Yields steps that make a log with merged rows, a log that was written in bulk, and a sparse file with a copy."""
    log, bulk, sparse, copy = (f"{directory}/{name}" for name in ("log", "log.1", "f", "g"))
    for number in range(24):
        yield Step(chance.choice(MOUNTS), "write", log, how=">>", label=f"l{number}", width=15_000)
    mount = chance.choice(MOUNTS)
    yield Step(mount, "copy", log, bulk, how="cp")
    yield Step(mount, "write", bulk, how=">>", label="bulk", width=1_200_000)
    yield Step(mount, "write", sparse, how=">", label="head", width=300_000)
    yield Step(mount, "fill", sparse, label="tail", width=900_000)
    yield Step(mount, "sync", sparse)
    yield Step(mount, "copy", sparse, copy, how="copy_ranges")


def read_in_order(chance):
    """Yields steps that read a directory in order, and change each file after the mount has prefetched it."""
    reader, paths = chance.choice(MOUNTS), [f"./ordered/{number}" for number in range(10)]
    yield Step(OTHER[reader], "mkdir", "./ordered", how="755")
    for path in paths:
        yield Step(OTHER[reader], "write", path, how=">", label=path, width=5_000)
    yield Step(reader, "list", "./ordered")
    for number, path in enumerate(paths):
        if number >= 5:
            verb, how = chance.choice([("write", ">"), ("write", ">>"), ("write", "1<>"), ("truncate", None)])
            yield Step(chance.choice(MOUNTS), verb, path, how=how, label="changed", width=chance.choice(WIDTHS))
        yield Step(reader, "show", path)


def choose_action(chance, label, reference, again: str | None):
    """Returns the steps of one action. Most actions use existing files, and prefer those that are open. `again` is the
    verb with which a killed job must run again."""
    pick = chance.choice
    mount, width = pick(MOUNTS), pick(WIDTHS)
    directories, files = reference.directories(), reference.files()
    parent, directory = pick(["."] + 3 * directories), pick(3 * directories + [pick(DIRECTORIES)])
    new = f"{parent}/{pick(NAMES)}"
    file = pick(pick([[new], files, files, reference.open_files(), reference.open_files()]) or [new])
    rotated = file.rsplit("/", 1)[0] + "/log.1"
    redirection, mode = pick([">>", ">>", ">>", ">", "1<>"]), pick(["600", "640", "664", "755"])

    def step(verb, path=None, target=None, **details):
        return Step(mount, verb, path, target, label=label, width=width, **details)

    copier = pick(COPIERS)
    backup = step("copy", file, rotated, how=copier)

    slot = pick(DESCRIPTORS + JOBS)
    if slot in reference.handles:
        use = step("feed" if slot in JOBS else pick(["echo", "echo", "lock"]), slot=slot)
        path = reference.handles[slot].file.path()
        on_slot = pick([[use], [closing(mount, slot), step("show", path or file)]])
    elif slot in JOBS:
        on_slot = [step("start", file, how=redirection, slot=slot)]
    else:
        on_slot = [step("open", file, how=pick([">>", ">>", ">>", ">", "<>", "<"]), slot=slot)]

    watcher = pick(WATCHERS)
    change = step(pick(["write", "write", "fill", "truncate"]), file, how=pick([">>", ">", "1<>"]))
    peek, handle = step("peek", slot=watcher), reference.handles.get(watcher)
    if handle and handle.follows():
        on_watcher = [change._replace(mount=handle.mount, path=handle.file.path()), peek]
    else:
        empty = [step("empty", file, how=">"), step("watch", file, how="<", slot=watcher)]
        opening = pick([empty, [step("lock-and-watch", file, how="<", slot=watcher)]])
        on_watcher = [closing(mount, watcher), *opening, peek, change, peek]

    job, other = pick(JOBS), OTHER[mount]
    attempt = [closing(mount, job), step("start", file, how=">", slot=job)]
    if again:
        result = f"{parent}/result"
        earlier = pick([[], [step("write", result, how=">")]])
        last = step(again, slot=job)._replace(label=f"{label}-again")
        return [*earlier, attempt[0], attempt[1]._replace(path=result), last, step("show", result)]
    rerun = step("write", file, how=">")._replace(mount=other, label=f"{label}-again")
    on_killed_job = [*attempt, step("kill", slot=job), rerun, step("show", file)]

    idle = pick(DESCRIPTORS)
    opens = [step("open", file, how=">>", slot=idle), step("trail", file, how="<", slot=TRAILER)]
    appends = [step("write", file, how=">>", is_trailed=True)._replace(mount=pick([other, other, mount])) for _ in "12"]
    on_trailer = [closing(mount, idle), *chance.sample(opens, 2), *appends, closing(mount, TRAILER)]

    volume = reference.volume
    if volume and chance.random() < 0.7:
        attaching, mount, held = [], volume.mount, volume.path()
    else:
        held = pick([file, file, directory])
        attaching = [closing(mount, VOLUME), step("attach", held, slot=VOLUME)]
    is_directory = held in directories or held in DIRECTORIES
    inner = f"{held}/{pick(NAMES)}" if is_directory else held
    inside = pick([step("write", inner, how=redirection), step("truncate", inner), step("chmod", inner, how=mode)])
    daemon = [closing(mount, idle), step("open", inner, how="<", slot=idle)]
    outside = pick(
        [[step("write", inner, how=pick([">", ">", ">>"]))]] * 3
        + [[step("write", f"{parent}/new", how=">"), step("move", f"{parent}/new", inner)]]
        + [[step("move", held, pick(DIRECTORIES) if is_directory else new)]]
    )
    host = pick(MOUNTS)
    shown = step("show", inner, uses_volume=True)
    on_volume = [
        *attaching,
        *pick([[], daemon]),
        *(change._replace(mount=host, label=f"{label}-host") for change in outside),
        shown,
        inside._replace(uses_volume=True),
        shown,
    ]
    if not held:
        # The file of the volume has been deleted or replaced.
        on_volume = [shown]

    weights, actions = zip(
        (36, on_slot),
        (14, on_volume),
        (5, on_trailer),
        (3, on_killed_job),
        (10, on_watcher),
        (4, [step("fill", file), step("show", file)._replace(mount=pick(MOUNTS))]),
        (12, [step("write", file, how=redirection)]),
        (2, [step("empty", file, how=redirection)]),
        (2, [step("truncate", file)]),
        (6, [step("show", file)]),
        (2, [step("list", parent)]),
        (5, [step("chmod", file, how=mode)]),
        (1, [step("chmod", directory, how=pick(["700", "711", "775"]))]),
        (2, [step("copy", file, new, how=copier)]),
        (7, [step("move", file, new)]),
        (8, [step("move", directory, pick(DIRECTORIES))]),
        (3, [step("mkdir", pick(DIRECTORIES), how=pick(["700", "750"]))]),
        (1, [step(pick(["rmdir", "remove"]), directory)]),
        (2, [step("remove", file)]),
        # The three ways to rotate a log: rename and create, copy and truncate, compress.
        (3, [step("move", file, rotated), step("create-lock", file), step("chmod", file, how=mode)]),
        (3, [backup, step(pick(["truncate", "empty"]), file, how=">")._replace(width=0)]),
        (1, [backup, step("remove", file)]),
        # An editor saves a file.
        (2, [step("write", f"{parent}/new", how=">"), step("move", f"{parent}/new", file)]),
        (5, [step(pick(["create-lock", "create-pid-file", "remove"]), f"{parent}/lock")]),
        (2, [step(pick(["symlink", "symlink", "remove"]), f"{parent}/link")]),
        (2, [step("try-lock", file)]),
    )
    return chance.choices(actions, weights)[0]
