"""Runs benchmarks. Rewrites their tables in BENCHMARKS.md and the chart, or prints the tables of the others."""

import argparse
import os
import platform
import re
import subprocess
import sys
import textwrap
import time
from pathlib import Path

import chart
import comparison
from parts import PARTS, PRINTED, PUBLISHED, Comparison
from tables import FiguresError, split_page

ROOT = Path(__file__).resolve().parents[3]
PAGE = ROOT / "tests/BENCHMARKS.md"
CHART = ROOT / "fs/docs/images/comparison.svg"
LINE_COLUMNS = 120


def describe_run(cairn: Path, needs_commit: bool) -> str:
    """Returns a sentence with the commit of the binary, the date and the machine."""
    version = subprocess.check_output([cairn, "--version"], text=True)
    commit = re.search(r"\+(\w+)", version)
    if needs_commit and not commit:
        raise FiguresError(f"{cairn} reports no commit; build it with `make bench-build` in a Git checkout")
    model = re.search(r"model name\s*: (.+)", Path("/proc/cpuinfo").read_text())
    memory_gib = (os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")) >> 30
    program = f"Commit `{commit[1]}`" if commit else version.strip()
    return (
        f"{program}, measured on {time.strftime('%Y-%m-%d', time.gmtime())} with "
        f"{os.cpu_count()} x {model[1] if model else platform.machine()}, {memory_gib} GiB of memory and "
        f"Linux {platform.release().partition('-')[0]}."
    )


def measure(cairn: Path, command: list[str], description: str, saved: Path) -> None:
    """Runs the command and shows its output. Replaces the file `saved` only if the run succeeds."""
    partial = saved.with_suffix(".partial")
    environment = {**os.environ, "CAIRN_PROGRAM": str(cairn)}
    print(*command, flush=True)
    saved.parent.mkdir(parents=True, exist_ok=True)
    with partial.open("w", encoding="utf-8", buffering=1) as file:
        print(description, file=file)
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, encoding="utf-8") as bench:
            assert bench.stdout is not None
            for line in bench.stdout:
                file.write(line)
                print(line, end="", flush=True)
    if bench.returncode != 0:
        raise FiguresError(f"the benchmark exited with status {bench.returncode}; its output is in {partial}")
    partial.replace(saved)


def section(part: str, output: str) -> str:
    sentences = [output.partition("\n")[0], *PARTS[part].caption(output)]
    head = textwrap.fill(" ".join(sentences), LINE_COLUMNS, break_on_hyphens=False)
    return f"{head}\n\n{PARTS[part].render(output)}"


def publish(part: str, output: str) -> None:
    before, _, after = split_page(PAGE.read_text(encoding="utf-8"), part)
    page = f"{before}\n\n{section(part, output)}\n\n{after}"
    CHART.write_text(chart.draw(page), encoding="utf-8")
    PAGE.write_text(page, encoding="utf-8")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="figures", description=__doc__)
    parser.add_argument("programs", type=Path, help="directory with release builds of cairn and cairn-bench")
    parts = f"any of {', '.join(PUBLISHED)} (default: all of these); or, to print only, {', '.join(PRINTED)}"
    parser.add_argument("parts", nargs="*", default=[], help=parts)
    parser.add_argument("--redraw", action="store_true", help="measure nothing; use the output in PROGRAMS/figures")
    parser.add_argument("--rounds", type=int, help="rounds of each comparison (default: those of its plan)")
    parser.add_argument("--minutes", type=float, help="time limit of each comparison (default: that of its plan)")
    variants = parser.add_argument_group("variants of the comparisons, which are printed instead of published")
    variants.add_argument("--trial", action="store_true", help="check the setup with little work")
    variants.add_argument("--peers", help="only these peers: names of their scripts, with commas; or `none`")
    variants.add_argument("--cairn", type=Path, help="measure this binary")
    options = parser.parse_intermixed_args()
    if unknown := [part for part in options.parts if part not in PARTS]:
        parser.error(f"unknown part {unknown[0]!r}; choose from {', '.join(PARTS)}")
    if options.rounds is not None and options.rounds < 1:
        parser.error("--rounds must be at least 1")
    comparisons = [name for name, part in PARTS.items() if isinstance(part, Comparison)]
    if is_variant(options):
        options.parts = options.parts or [part for part in comparisons if part in PUBLISHED]
        if options.redraw or not set(options.parts) <= set(comparisons):
            parser.error(f"--trial, --peers and --cairn only measure, and only these parts: {', '.join(comparisons)}")
    if options.redraw:
        options.parts = options.parts or [part for part in PUBLISHED if saved_output(options.programs, part).exists()]
        if not options.parts:
            parser.error(f"{options.programs} has no saved output; run without --redraw first")
        return options
    options.parts = options.parts or list(PUBLISHED)
    needed = [cairn_program(options)]
    if not set(options.parts) <= set(comparisons):
        needed.append(options.programs / "cairn-bench")
    if missing := [program for program in needed if not program.is_file()]:
        parser.error(f"{missing[0]} does not exist; build it with `make bench-build`")
    return options


def is_variant(options: argparse.Namespace) -> bool:
    return options.trial or options.peers is not None or options.cairn is not None


def cairn_program(options: argparse.Namespace) -> Path:
    return Path(options.cairn or options.programs / "cairn").absolute()


def saved_output(programs: Path, part: str) -> Path:
    return programs / "figures" / f"{part}.txt"


def update(part: str, options: argparse.Namespace) -> list[str]:
    """Measures a part, and publishes or prints it. Returns a sentence for each round that it lacks."""
    programs, cairn = options.programs.resolve(), cairn_program(options)
    is_published = part in PUBLISHED and not is_variant(options)
    saved = saved_output(programs, f"{part}-variant" if is_variant(options) else part)
    if not options.redraw:
        flags = {"--rounds": options.rounds, "--minutes": options.minutes, "--peers": options.peers}
        arguments = [f"{flag}={value}" for flag, value in flags.items() if value is not None]
        command = PARTS[part].command(programs, cairn, arguments + ["--trial"] * options.trial)
        measure(cairn, command, describe_run(cairn, needs_commit=is_published), saved)
    output = saved.read_text(encoding="utf-8")
    if is_published:
        publish(part, output)
    else:
        print(section(part, output), flush=True)
    return comparison.failures(output)


def main() -> None:
    options, failed, problems = parse_arguments(), [], []
    for part in options.parts:
        start = time.monotonic()
        try:
            problems += [f"figures: {part} is incomplete: {failure}" for failure in update(part, options)]
            print(f"figures: {part}: finished after {time.monotonic() - start:.0f} s", file=sys.stderr)
        except (FiguresError, OSError, ValueError, subprocess.CalledProcessError) as error:
            print(f"figures: {part}: {error}", file=sys.stderr)
            failed.append(part)
    if failed:
        problems.append(f"figures: these parts failed, and changed no table: {' '.join(failed)}")
    if problems:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main()
