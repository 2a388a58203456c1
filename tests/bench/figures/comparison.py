"""Converts the output of `compare` to Markdown tables."""

import json
import statistics
from collections.abc import Iterable
from typing import Any

from tables import MISSING, PEER, RATIO, FiguresError, Table, format_figure, markdown

Record = dict[str, Any]
# The value of each round, by its number.
Rounds = dict[int, float]

CAIRN, LOCAL_DISK = "Cairn", "local disk"


def records(output: str, kind: str) -> list[Record]:
    parsed = (json.loads(line) for line in output.splitlines() if line.startswith("{"))
    return [record for record in parsed if record["kind"] == kind]


def failures(output: str) -> list[str]:
    """Returns a sentence for each round that a system lacks. The errors name local paths, so they are left out."""
    return [f"{record['system']} failed {record['when']}." for record in records(output, "failure")]


def values(results: list[Record], row: str, columns: list[str], field: str) -> dict[str, Rounds]:
    found: dict[str, Rounds] = {column: {} for column in columns}
    for result in results:
        if result["row"] == row and field in result:
            found[result["column"]][result["round"]] = result[field]
    return found


def median_cells(columns: Iterable[Rounds]) -> list[str]:
    return [format_figure(statistics.median(rounds.values())) if rounds else MISSING for rounds in columns]


def is_peer(column: str) -> bool:
    return not column.startswith(CAIRN) and column != LOCAL_DISK


def ratio_cells(rates: dict[str, Rounds]) -> list[str]:
    """Returns Cairn's ratio to the peer with the best median, over the rounds that both finished, and that peer."""
    peers = [column for column, rounds in rates.items() if rounds and is_peer(column)]
    best = max(peers, key=lambda peer: statistics.median(rates[peer].values()), default=MISSING)
    ratios = [rates[CAIRN][number] / rate for number, rate in rates.get(best, {}).items() if number in rates[CAIRN]]
    if not ratios:
        return [MISSING, MISSING]
    spread = f" ({min(ratios):.2f}..{max(ratios):.2f})" if len(ratios) > 1 else ""
    return [f"{statistics.median(ratios):.2f}{spread}", best]


def counter_tables(plan: Record, results: list[Record]) -> list[str]:
    """Returns a title and a table for each byte counter of the plan."""
    blocks = []
    for counter, title in plan.get("counters", {}).items():
        table: Table = [["row", *plan["columns"]]]
        for row in plan["rows"]:
            rounds = values(results, row["title"], plan["columns"], counter)
            table.append([row["title"], *median_cells(rounds.values())])
        blocks += [f"{title}, per user byte:", markdown(table)]
    return blocks


def sync_table(output: str) -> list[str]:
    """Returns a title and a table with the evidence of syncs, if the plan checks them."""
    table: Table = [["write", "masters", "nodes or drives", "enough"]]
    for record in records(output, "syncs"):
        counts = [f"{record[kind]} (needs {record[f'needed_{kind}']})" for kind in ("masters", "stores")]
        table.append([f"{record['system']}: {record['write']}", *counts, "yes" if record["is_sufficient"] else "NO"])
    return ["Synced before the write was acknowledged:", markdown(table)] if table[1:] else []


def render(output: str) -> str:
    results = records(output, "result")
    if not any(result["column"] == CAIRN for result in results):
        raise FiguresError("Cairn finished no round; correct the error in the output, and measure the part again")
    plan = records(output, "plan")[0]
    columns = plan["columns"]
    rates: Table = [["row", "unit", *columns, RATIO, PEER]]
    cpu: Table = [["row", "unit", *columns]]
    for row in plan["rows"]:
        row_rates, row_cpu = (values(results, row["title"], columns, field) for field in ("rate", "cpu"))
        rates.append([row["title"], row["unit"], *median_cells(row_rates.values()), *ratio_cells(row_rates)])
        cpu.append([row["title"], row["cpu_unit"], *median_cells(row_cpu.values())])
    if not any(map(is_peer, columns)):
        rates = [row[:-2] for row in rates]
    notes = "\n".join(f"- {failure}" for failure in failures(output))
    blocks = [markdown(rates), notes, "CPU time of all processes:", markdown(cpu)]
    return "\n\n".join(filter(None, [*blocks, *counter_tables(plan, results), *sync_table(output)]))


def caption(output: str) -> list[str]:
    """Returns sentences with the peers' versions, the number of rounds and the speed of the emulated hardware."""
    versions = "; ".join(record["text"] for record in records(output, "version"))
    rounds = max((result["round"] for result in records(output, "result")), default=0)
    count = "One round." if rounds == 1 else f"Medians of {rounds} rounds."
    peers = [f"Peers: {versions}."] if versions else []
    return [*peers, count, *(record["text"] for record in records(output, "hardware"))]
