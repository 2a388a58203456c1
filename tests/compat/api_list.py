"""api_list.py DIRECTORY: prints the names of the public items in a directory of rustdoc JSON."""

import sys
import textwrap
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path

from public_api import Interface, Item, tagged

HEADER = """\
# The public Rust items. Once released, each must keep working. `make api-list` writes this file.
# `~` marks a deprecated item, and `..` a non-exhaustive type. Hidden items, trait implementations and the code that is
# generated from the .proto files are left out."""
WIDTH = 120
# A type with more members starts a line for each initial, so that a new member changes few lines.
WRAPPED_MEMBERS_LIMIT = 40
KEYWORDS = {"constant": "const", "function": "fn", "type_alias": "type"}


def is_generated(item: Item) -> bool:
    """Returns whether the item comes from the output directory of a build script."""
    return Path(item.file).parent.name == "out"


def members(interface: Interface, item: Item) -> list[Item]:
    """Returns the named fields, variants and associated items that are promised and not generated."""
    ids = []
    if item.kind in ("struct", "variant"):
        fields = tagged(item.body["kind"])[1]
        if isinstance(fields, dict):
            ids += fields["fields"]
        elif fields and item.kind == "struct":
            ids += fields
    elif item.kind in ("enum", "trait"):
        ids += item.body["variants" if item.kind == "enum" else "items"]
    if item.kind in ("struct", "enum"):
        blocks = interface.promised(item.members(item.body["impls"]))
        ids += [id for block in blocks if not block.body["trait"] for id in block.body["items"]]
    found = [one for one in interface.promised(item.members(ids)) if not is_generated(one)]
    return sorted(found, key=lambda one: (one.kind == "function", one.name))


def marked(name: str, item: Item) -> str:
    return "~" * item.is_deprecated + name + ".." * ("non_exhaustive" in item.attributes)


def member_text(interface: Interface, member: Item) -> str:
    fields = ",".join(field.name for field in members(interface, member))
    return marked(member.name, member) + "()" * (member.kind == "function") + (f"{{{fields}}}" if fields else "")


def entry(interface: Interface, name: str, item: Item) -> str:
    """Returns the lines of an item and its members, or nothing if all are generated."""
    found = members(interface, item)
    title = f"{KEYWORDS.get(item.kind, item.kind)} {marked(name, item)}"
    if not found:
        return "" if is_generated(item) else f"  {title}"
    groups = groupby(found, lambda one: len(found) > WRAPPED_MEMBERS_LIMIT and one.name[0])
    lines: list[str] = []
    for _, group in groups:
        text, indent = " ".join(member_text(interface, one) for one in group), " " * 6
        start = indent if lines else f"  {title}: "
        lines += textwrap.wrap(text, WIDTH, initial_indent=start, subsequent_indent=indent, break_long_words=False)
    return "\n".join(lines)


def children(interface: Interface, module: Item) -> Iterator[tuple[str, Item | str]]:
    """Yields each name in a module with its item, or with the path of an item outside the workspace."""
    for child in interface.promised(module.members(module.body["items"])):
        if child.kind != "use":
            if child.name:
                yield child.name, child
        elif isinstance(target := interface.resolve(module.crate, child.body["id"]), str):
            yield child.body["name"], target
        elif child.body["is_glob"]:
            yield from children(interface, target)
        elif interface.promised([target]):
            yield child.body["name"], target


def section(title: str, entries: list[str]) -> list[str]:
    return ["", title, *sorted(filter(None, entries))] if any(entries) else []


def listing(interface: Interface) -> Iterator[str]:
    """Yields one section per module. An item is described once, in its own crate if possible."""
    modules = [(root.name, root) for root in interface.roots]
    homes = {root: path for path, root in modules}
    for accepts_reexports in (False, True):
        # The list grows during the loop.
        for path, module in modules:
            for name, item in children(interface, module):
                is_new = isinstance(item, Item) and item not in homes
                if is_new and (accepts_reexports or (item.crate is module.crate and item.name == name)):
                    homes[item] = f"{path}::{name}"
                    if item.kind == "module":
                        modules.append((homes[item], item))
    for path, module in sorted(modules, key=lambda pair: pair[0]):
        entries = []
        for name, item in children(interface, module):
            if (home := homes.get(item, item)) != f"{path}::{name}":
                entries.append(f"  use {name} = {home}")
            elif item.kind != "module":
                entries.append(entry(interface, name, item))
        yield from section(path, entries)
    unnamed = [entry(interface, item.name, item) for item in interface.names if item not in homes]
    yield from section("types that only appear in signatures", unnamed)


if __name__ == "__main__":
    print(HEADER, *listing(Interface(sys.argv[1])), sep="\n")
