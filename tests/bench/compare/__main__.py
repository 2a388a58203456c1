"""Compares Cairn with its peers, and prints one JSON object per line. `figures` turns this output into tables."""

import argparse
import fcntl
import os
import signal
import sys
from dataclasses import replace
from pathlib import Path

from cluster import Settings, clean_up
from plans import PLANS
from rounds import FAILURES, compare

LOCK = Path("/run/cairn-compare.lock")
TRIAL_SCALE = 0.05


def main() -> None:
    parser = argparse.ArgumentParser(prog="compare", description=__doc__)
    parser.add_argument("plan", choices=PLANS)
    parser.add_argument("cairn", type=Path, help="the program to measure")
    parser.add_argument("directory", type=Path, help="for the data, and the logs of systems that fail")
    parser.add_argument("--rounds", type=int, help="number of rounds (default: that of the plan)")
    parser.add_argument("--minutes", type=float, help="time limit (default: that of the plan)")
    parser.add_argument("--peers", help="only these peers of the plan: names of scripts, with commas; or `none`")
    parser.add_argument("--trial", action="store_true", help="do little work, and leave the page cache alone")
    options = parser.parse_args()
    if any(limit is not None and limit <= 0 for limit in (options.rounds, options.minutes)):
        parser.error("--rounds and --minutes must be positive")
    if os.geteuid() != 0:
        parser.error("mounts and network namespaces need root; run this with sudo")
    plan = PLANS[options.plan].scaled(TRIAL_SCALE if options.trial else 1)
    if options.peers is not None:
        known, wanted = [system.script for system in plan.systems if system.is_peer], options.peers.split(",")
        if unknown := [name for name in wanted if name not in (*known, "none")]:
            parser.error(f"this plan has no peer {unknown[0]!r}; choose from {', '.join([*known, 'none'])}")
        plan = replace(plan, systems=[each for each in plan.systems if each.script in wanted or not each.is_peer])
    rounds = options.rounds or plan.rounds
    settings = Settings(options.cairn.resolve(), options.directory.resolve() / "compare-data", options.trial)
    limit_s = options.minutes * 60 if options.minutes else plan.limit_s * rounds / plan.rounds
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with LOCK.open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("compare: another comparison is running; wait until it has finished")
        try:
            clean_up(settings)
            compare(plan, settings, rounds, limit_s)
        except FAILURES as error:
            sys.exit(f"compare: {error}")
        except KeyboardInterrupt:
            sys.exit("compare: interrupted")


if __name__ == "__main__":
    main()
