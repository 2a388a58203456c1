"""Usage: compare.py MOUNT_A MOUNT_B SEED

Runs the steps of a seed in a local directory and on two mounts with directories. If a result differs, prints a
shortened script that shows a difference, and exits with 1. Needs the variables that `prelude.sh` names.
"""

import sys
import tempfile
import textwrap
import time
from contextlib import closing
from pathlib import Path

from leases import take_leases
from reference import Reference
from shell import PRELUDE, Shell
from steps import generate

ACTIONS = 60
# The number of commands after which both mounts get a lease, which needs a second without changes.
COMMANDS_PER_LEASE = 32
BEGINS_FAULT, ENDS_FAULT = ("outage", "strand", "lease"), ("recovered", "rescue", "reopen")
# The time after which a failing script is printed without further shortening.
SHORTENING_LIMIT_S = 60


def record(steps_for):
    """Runs steps locally. Returns them, and the script with its results."""
    with tempfile.TemporaryDirectory() as root:
        reference, steps = Reference(Path(tempfile.mkdtemp(dir=root)).resolve()), []
        for step in steps_for(reference):
            reference.apply(step)
            steps.append(step)
        reference.finish()
        return steps, reference.script


def find_difference(mounts, script):
    """Runs a script on the mounts. Returns its text up to the first result that differs, or None."""
    name = Path(tempfile.mkdtemp(dir=mounts[0])).name
    lines = [f". {PRELUDE}"]
    with closing(Shell(*(mount / name for mount in mounts))) as shell:
        is_down = False
        for number, (command, expected) in enumerate(script):
            if number % COMMANDS_PER_LEASE == 0 and not is_down:
                take_leases(mounts, must_succeed=number == 0)
                lines.append("# Both mounts take leases.")
            verb = command.partition(" ")[0]
            is_down = verb in BEGINS_FAULT or (is_down and verb not in ENDS_FAULT)
            lines.append(command)
            if (seen := shell.run(command)) != expected:
                comment = f"local directory: {expected}\nmounts: {seen}\n{shell.errors()}"
                return "\n".join([*lines, textwrap.indent(comment, "# ")])
    return None


def shorten(mounts, steps, difference):
    """Removes ever shorter runs of steps for as long as a difference remains."""
    deadline, length = time.monotonic() + SHORTENING_LIMIT_S, len(steps)
    while length > 1:
        length = (length + 1) // 2
        for start in reversed(range(0, len(steps), length)):
            if time.monotonic() > deadline:
                return difference
            fewer, script = record(lambda _: steps[:start] + steps[start + length :])
            if found := find_difference(mounts, script):
                steps, difference = fewer, found
    return difference


def main(mount_a, mount_b, seed):
    mounts = Path(mount_a), Path(mount_b)
    steps, script = record(lambda reference: generate(int(seed), ACTIONS, reference))
    if difference := find_difference(mounts, script):
        print(f"# Seed {seed}. To replay, set the variables that the prelude names, and run this with bash.")
        print(shorten(mounts, steps, difference))
        sys.exit(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
