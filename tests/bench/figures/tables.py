"""Converts the output of `cairn-bench` to the sections of BENCHMARKS.md."""

import re

# The first row holds the titles of the columns.
Table = list[list[str]]

MISSING = "—"
NO_SYNC = "\\*"
RATIO, PEER = "Cairn / best peer", "best peer"
TITLES = {
    "cairn": "Cairn",
    "gluster": "GlusterFS",
    "moosefs": "MooseFS",
    "seaweedfs": "SeaweedFS",
    "juicefs-on-minio": "JuiceFS on MinIO",
    "cairn / better peer": RATIO,
    "better peer": PEER,
}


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
    head, *rows = ("| " + " | ".join(map(published_cell, row)) + " |" for row in table)
    rule = "".join("---|" if published_cell(title) in ("unit", PEER) else "---:|" for title in table[0][1:])
    return "\n".join([head, "|---|" + rule, *rows])


def published_cell(cell: str) -> str:
    without_empty_range = re.sub(r"^(\S+) \(\1\.\.\1\)$", r"\1", cell)
    return TITLES.get(cell, without_empty_range.replace(" (no sync shown)", NO_SYNC))


def mount(output: str) -> str:
    rates = markdown(find_table(output, "better peer"))
    _, title, rest = output.partition("Device bytes per user byte, written / read:")
    return f"{rates}\n\n{title}\n\n{markdown(find_table(rest, 'cairn'))}" if title else rates


def s3(output: str) -> str:
    peers = ["MinIO", "MinIO cluster"]
    columns = ["row", "unit", "Cairn", *peers]
    table = [[*columns, RATIO, PEER]]
    for row in records(find_table(output, "Cairn / MinIO")):
        rates = [(float(row[peer]), peer) for peer in peers if row[f"Cairn / {peer}"] != MISSING]
        _, best = max(rates, default=(0.0, MISSING))
        table.append([*(row[column] for column in columns), row[f"Cairn / {best}"] if rates else MISSING, best])
    return "\n\n".join([markdown(table), *re.findall(r"^- .*NOT SHOWN to be durable.*", output, re.MULTILINE)])


def round_trips(output: str) -> str:
    return markdown(find_table(output, "round trips per file"))


def disk_cache(output: str) -> str:
    return markdown(find_table(output, "network bytes per byte"))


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


def caption(output: str) -> str:
    """Returns the first line of a saved output, followed by the peers' versions and the number of rounds."""
    sentences = [output.partition("\n")[0]]
    if versions := re.search(r"; cairn [^,\n]+, (.+)", output):
        sentences.append(f"Peers: {versions[1]}.")
    if rounds := re.findall(r"^cairn +#(\d+) ", output, re.MULTILINE):
        count = max(map(int, rounds))
        sentences.append("One round." if count == 1 else f"{count} rounds.")
    return " ".join(sentences)


def split_page(page: str, part: str) -> tuple[str, str, str]:
    """Returns the text before, inside and after the generated section of `part`."""
    begin, end = f"<!-- begin {part} -->", f"<!-- end {part} -->"
    before, _, rest = page.partition(begin)
    inside, found, after = rest.partition(end)
    if not found:
        raise FiguresError(f"the page lacks {begin} or {end}; restore these lines")
    return before + begin, inside, end + after
