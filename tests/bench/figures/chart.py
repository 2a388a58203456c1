"""Draws the comparison with the peers from the tables of BENCHMARKS.md, so that the two always agree."""

import math
import re
from html import escape

from tables import MISSING, NO_SYNC, PEER, RATIO, FiguresError, find_table, records, split_page

TITLE = "Cairn's rate divided by that of the best peer"
NOTE = "One machine runs all processes. Only Cairn uses TLS. Headings name the commit."
RANGE_NOTE = "Thin lines span the rounds."
GROUPS = {"mount": "Mount", "trees": "Mount with directories", "s3": "S3"}
WIDTH, MARGIN, ROW_HEIGHT, TOP = 820, 16, 17, 72
# The axis is logarithmic, so that half and twice the rate have bars of equal length. Longer bars are cut off.
PARITY_X, DOUBLING_WIDTH, MAX_DOUBLINGS = 460, 58, 3
VALUE_X, PEER_X = 678, 692
# The chart has its own background, because an image cannot know the theme of its page.
BACKGROUND, INK, GRID, FASTER, SLOWER = "#f6f8fa", "#1f2328", "#d1d9e0", "#54a0e8", "#f0883e"


def position(ratio: float) -> float:
    limit = 2.0**MAX_DOUBLINGS
    return round(PARITY_X + DOUBLING_WIDTH * math.log2(min(max(ratio, 1 / limit), limit)), 1)


def text(x: float, y: int, words: str, anchor: str = "start", weight: str = "normal") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" font-weight="{weight}">{escape(words)}</text>'


def line(start: float, end: float, y: int, colour: str, width: int) -> str:
    return f'<path d="M{start} {y}H{end}" stroke="{colour}" stroke-width="{width}"/>'


def ratios(row: dict[str, str]) -> list[float]:
    """Returns the median ratio, then its extremes if the row has a range. Returns nothing for an incomparable row."""
    if row[RATIO] == MISSING or row["Cairn"].endswith(NO_SYNC):
        return []
    return [float(number) for number in re.findall(r"\d+(?:\.\d+)?", row[RATIO])]


def bar(row: dict[str, str], y: int) -> list[str]:
    label = text(MARGIN, y, row["row"])
    if not ratios(row):
        return [label, text(PEER_X, y, "not comparable")]
    ratio, *extremes = ratios(row)
    shapes = [label, line(PARITY_X, position(ratio), y - 4, FASTER if ratio >= 1 else SLOWER, 11)]
    if extremes:
        shapes.append(line(position(extremes[0]), position(extremes[1]), y - 4, INK, 1))
    return [*shapes, text(VALUE_X, y, f"{ratio:.2f}", "end"), text(PEER_X, y, row[PEER])]


def axis(bottom: int) -> list[str]:
    shapes = [text(PARITY_X - 12, TOP - 24, "Cairn is slower", "end"), text(PARITY_X + 12, TOP - 24, "Cairn is faster")]
    for power in range(-MAX_DOUBLINGS, MAX_DOUBLINGS + 1):
        x = position(2.0**power)
        shapes.append(f'<path d="M{x} {TOP}V{bottom}" stroke="{GRID if power else INK}"/>')
        shapes.append(text(x, TOP - 6, f"1/{2**-power}" if power < 0 else str(2**power), "middle"))
    return [*shapes, text(VALUE_X, TOP - 6, "ratio", "end"), text(PEER_X, TOP - 6, PEER)]


def draw(page: str) -> str:
    """Returns an SVG image with one bar for each row that compares Cairn with the peers."""
    shapes, y, has_ranges = [], TOP - ROW_HEIGHT, False
    for part, title in GROUPS.items():
        _, section, _ = split_page(page, part)
        commit = re.search(r"Commit `(\w+)`", section)
        if not commit:
            raise FiguresError(f"the section {part} names no commit; measure it again")
        y += ROW_HEIGHT * 3 // 2
        shapes.append(text(MARGIN, y, f"{title} ({commit[1]})", weight="bold"))
        for row in records(find_table(section, RATIO)):
            if row["unit"] != "ratio":
                y += ROW_HEIGHT
                shapes += bar(row, y)
                has_ranges |= len(ratios(row)) > 1
    height = y + 2 * ROW_HEIGHT + MARGIN
    note = f"{NOTE} {RANGE_NOTE}" if has_ranges else NOTE
    elements = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"',
        f'  role="img" font-family="Helvetica, Arial, sans-serif" font-size="12" fill="{INK}">',
        f"<title>{TITLE}</title>",
        f'<rect width="{WIDTH}" height="{height}" rx="6" fill="{BACKGROUND}"/>',
        f'<g font-size="15">{text(MARGIN, 26, TITLE, weight="bold")}</g>',
        *axis(y + 6),
        *shapes,
        f'<text x="{MARGIN}" y="{height - MARGIN}">\n{note}</text>',
        "</svg>\n",
    ]
    return "\n".join(elements)
