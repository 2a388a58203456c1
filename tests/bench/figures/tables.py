"""Reads and writes the tables of BENCHMARKS.md, and converts the output of `cairn-bench` to them."""

import re

# The first row holds the titles of the columns.
Table = list[list[str]]

MISSING = "—"
RATIO, PEER = "Cairn / best peer", "best peer"


class FiguresError(Exception):
    """An error whose message is meant for the user."""


def find_table(text: str, column: str) -> Table:
    """Returns the first Markdown table that has `column`."""
    for block in re.findall(r"(?:^\|.*\n?)+", text, re.MULTILINE):
        rows = [[cell.strip() for cell in line.strip("|").split("|")] for line in block.splitlines()]
        if column in rows[0]:
            return rows[:1] + rows[2:]
    raise FiguresError(f"no table has the column {column!r}; measure the part again")


def records(table: Table) -> list[dict[str, str]]:
    return [dict(zip(table[0], row, strict=True)) for row in table[1:]]


def markdown(table: Table) -> str:
    head, *rows = ("| " + " | ".join(row) + " |" for row in table)
    rule = "".join("---|" if title in ("unit", PEER) else "---:|" for title in table[0][1:])
    return "\n".join([head, "|---|" + rule, *rows])


def round_trips(output: str) -> str:
    return markdown(find_table(output, "round trips per file"))


def node_writes(output: str) -> str:
    return markdown([row[:2] for row in find_table(output, "measured")])


def scale(output: str) -> str:
    """Reads the progress lines instead of the final report, so that an interrupted run has a table too."""
    figures: dict[str, dict[int, float]] = {}
    for files, step, name, text in re.findall(r"^\w+, (\d+) files: (\w+): (.+): ([\d.]+)$", output, re.MULTILINE):
        is_peak = name.startswith("peak memory of a master")
        values = figures.setdefault(name if is_peak else f"{step}: {name}", {})
        values[int(files)] = max(float(text), values.get(int(files), 0.0)) if is_peak else float(text)
    sizes = sorted({files for values in figures.values() for files in values})
    if not sizes:
        raise FiguresError("the output has no figures; measure the part again")
    table = [["figure", *(f"{files:,} files" for files in sizes), "ratio"]]
    for name, values in figures.items():
        first, last = values.get(sizes[0]), values.get(sizes[-1])
        ratio = f"{last / first:.2f}" if first and last is not None and len(sizes) > 1 else MISSING
        table.append([name, *(format_figure(values.get(files)) for files in sizes), ratio])
    failures = re.findall(r"^\w+, (\d+) files: (\w+) failed$", output, re.MULTILINE)
    notes = [f"The step `{step}` failed with {int(files):,} files." for files, step in failures]
    return "\n\n".join([markdown(table), *notes])


def format_figure(value: float | None) -> str:
    if value is None:
        return "not measured"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def split_page(page: str, part: str) -> tuple[str, str, str]:
    """Returns the text before, inside and after the generated section of `part`."""
    begin, end = f"<!-- begin {part} -->", f"<!-- end {part} -->"
    before, _, rest = page.partition(begin)
    inside, found, after = rest.partition(end)
    if not found:
        raise FiguresError(f"the page lacks {begin} or {end}; restore these lines")
    return before + begin, inside, end + after
