"""Runs the rounds of a plan, and prints one JSON object for each result."""

import http.client
import json
import shutil
import sqlite3
import subprocess
import time
from dataclasses import asdict, replace

import contents
from cluster import Cluster, Settings
from machine import CompareError
from plans import Plan, System

# A system that hangs may use this many times its share of a round.
MAX_SHARES = 2.5
FAILURES = (CompareError, OSError, subprocess.TimeoutExpired, http.client.HTTPException, sqlite3.Error)


def emit(kind: str, **fields: object) -> None:
    print(json.dumps({"kind": kind, **fields}, ensure_ascii=False), flush=True)


def install(plan: Plan, settings: Settings) -> list[System]:
    """Installs the peers, and returns the systems that can run."""
    systems = []
    for system in plan.systems:
        try:
            if system.is_peer:
                cluster = Cluster(system, plan, settings)
                cluster.script("install")
                emit("version", text=cluster.script("version"))
            systems.append(system)
        except FAILURES as error:
            emit("failure", system=system.title, when="during its installation", error=str(error))
    return systems


def measure(cluster: Cluster, number: int, limit_s: float) -> None:
    """Runs one round of a system. If it fails, none of its rows count: the restart may have lost their data."""
    try:
        cluster.measure(limit_s)
    except FAILURES as error:
        emit("failure", system=cluster.system.title, when=f"in round {number}", error=str(error))
        return
    for row, result in cluster.measurements.items():
        rate, cpu = result.amount / result.seconds, result.cpu_seconds / result.amount * row.unit.cpu_factor
        column = cluster.system.column(row)
        per_byte = {key.name: round(count / result.user_bytes, 4) for key, count in result.counted_bytes.items()}
        emit("result", round=number, column=column, row=row.title, rate=round(rate, 3), cpu=round(cpu, 3), **per_byte)
    for write, evidence in cluster.evidence.items():
        fields = {**asdict(evidence), "is_sufficient": evidence.is_sufficient}
        emit("syncs", system=cluster.system.title, write=write, **fields)


def check_space(plan: Plan, settings: Settings) -> None:
    directory = settings.directory.parent
    directory.mkdir(parents=True, exist_ok=True)
    if (free_gib := shutil.disk_usage(directory).free / 2**30) < plan.free_gib:
        raise CompareError(f"{directory} has {free_gib:.1f} GiB free; this plan needs {plan.free_gib:.1f} GiB")


def compare(plan: Plan, settings: Settings, rounds: int, limit_s: float) -> None:
    check_space(plan, settings)
    systems = install(plan, settings)
    end = time.monotonic() + limit_s
    titles = [{"title": row.title, "unit": row.unit.rate, "cpu_unit": row.unit.cpu} for row in plan.rows]
    tables = {counter.name: counter.value for row in plan.rows for counter in row.counters}
    emit("plan", columns=plan.columns(), rows=titles, counters=tables)
    if plan.has_slow_link or plan.has_slow_disks:
        emit("hardware", text=Cluster(systems[0], plan, settings).probe_hardware())
    contents.pattern()
    for number in range(1, rounds + 1):
        first = (number - 1) % len(systems)
        round_plan = replace(plan, checks_syncs=plan.checks_syncs and number == 1)
        for system in systems[first:] + systems[:first]:
            start = time.monotonic()
            if start >= end:
                emit("failure", system=system.title, when=f"in round {number}", error="no time was left")
                continue
            share_s = limit_s / rounds / len(systems)
            measure(Cluster(system, round_plan, settings), number, min(end - start, MAX_SHARES * share_s))
            emit("time", round=number, system=system.title, seconds=round(time.monotonic() - start))
