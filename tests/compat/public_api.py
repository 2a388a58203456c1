"""public_api.py RELEASED CURRENT: compares two directories of rustdoc JSON, and lists the changes that break users.

An interface is a set of facts, such as the signature at a path. Every released fact must still hold, whatever the
version numbers are. Re-exports and aliases are followed across crates, which cargo-semver-checks does not do. The
comparison is strict: it also reports a signature that became more general.
"""

import copy
import json
import sys
from collections import defaultdict
from pathlib import Path

# Generated types grow by protobuf's rules. A new field may also cost them a derived trait.
GENERATED = "cairn_proto::wire::"
DERIVED_IF_POSSIBLE = {"Copy", "Eq", "Hash"}
# Stable Rust cannot name these traits.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
TYPES = {"struct", "enum", "trait"}
# No user can name or obtain the arguments of this constructor, so neither it nor their types are promised.
UNCALLABLE = "cairn_master::jobs::Reconstruction::new"


def tagged(value):
    """Splits a serialized Rust enum into its variant and its contents."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


class Item:
    """An item in the JSON of one crate."""

    def __init__(self, crate, fields):
        self.crate, self.name, self.attributes = crate, fields["name"], fields["attrs"]
        self.kind, self.body = tagged(fields["inner"])
        self.is_internal = "doc(hidden)" in str(self.attributes) and not fields["deprecation"]
        self.is_deprecated = bool(fields["deprecation"])
        self.file = fields["span"]["filename"] if fields["span"] else ""

    def members(self, ids):
        return [self.crate["index"][str(id)] for id in ids if id is not None]


class Interface:
    """The public interface of a workspace. Its types keep the names that they have in `released`."""

    def __init__(self, directory, released=None):
        self.is_released = released is None
        self.definitions, self.exports, self.names = {}, {}, {}
        self.facts = defaultdict(set)
        # For each exhaustive type and each trait, the members that a user must list.
        self.required = {}
        self.roots = [self.load(file) for file in sorted(Path(directory).glob("*.json"))]
        for root in self.roots:
            self.export(root.name, root)
        known = set(released.names.values()) if released else set()
        rank = lambda path: (path not in known, path.count("::"), path)
        for path in sorted(self.exports, key=rank):
            for item in self.exports[path]:
                self.names.setdefault(item, path)
        self.pending = list(self.names)
        for path, items in self.exports.items():
            self.facts[path].update(f"{item.kind} {self.names[item]}" for item in items)
        while self.pending:
            item = self.pending.pop()
            self.describe(self.names[item], item, {})

    def load(self, file):
        crate = json.loads(file.read_text())
        index = crate["index"] = {id: Item(crate, fields) for id, fields in crate["index"].items()}
        for id, summary in crate["paths"].items():
            if summary["crate_id"] == 0 and id in index:
                self.definitions[(summary["kind"], *summary["path"])] = index[id]
        return index[str(crate["root"])]

    def resolve(self, crate, id):
        """Returns the item, or its path if it is outside the workspace."""
        summary = crate["paths"].get(str(id))
        if not summary:
            return crate["index"][str(id)]
        return self.definitions.get((summary["kind"], *summary["path"]), "::".join(summary["path"]))

    def export(self, path, item):
        if isinstance(item, str):
            self.facts[path].add(f"use {item}")
        elif item.kind == "module":
            self.facts[path].add("module")
            for child in self.promised(item.members(item.body["items"])):
                if child.kind == "use":
                    inner = path if child.body["is_glob"] else f"{path}::{child.body['name']}"
                    self.export(inner, self.resolve(item.crate, child.body["id"]))
                elif child.name:
                    self.export(f"{path}::{child.name}", child)
        elif self.promised([item]):
            self.exports.setdefault(path, []).append(self.renamed_type(item) or item)

    def promised(self, items):
        """Drops the hidden items of a release, which serve sibling crates. Hidden modules may have aliases."""
        return [item for item in items if not (self.is_released and item.is_internal and item.kind != "module")]

    def renamed_type(self, item):
        """Returns the type of which an alias is only another name."""
        if item.kind != "type_alias" or not (path := item.body["type"].get("resolved_path")):
            return None
        target = self.resolve(item.crate, path["id"])
        arguments = path["args"]["angle_bracketed"]["args"] if path["args"] else []
        passed = [one.get("lifetime") or one.get("type", {}).get("generic") for one in arguments]
        if isinstance(target, str) or passed != [one["name"] for one in item.body["generics"]["params"]]:
            return None
        return self.renamed_type(target) or target

    def describe(self, path, item, scope, context=""):
        """Records the facts about an item and its members. `scope` maps `Self` to its type."""
        if path == UNCALLABLE:
            return
        body = item.body
        text = lambda value: self.text(item.crate, value, scope)
        state = lambda fact: self.facts[path].add(fact + context)
        match item.kind:
            case "function":
                header, inputs = body["header"], body["sig"]["inputs"]
                prefix = "async " * header["is_async"] + "unsafe " * header["is_unsafe"]
                parameters = ", ".join("self: " * (name == "self") + text(type) for name, type in inputs)
                state(f"{prefix}fn{text(body['generics'])}({parameters}) -> {text(body['sig']['output']) or '()'}")
                if header["is_const"]:
                    state("const fn")
            case "struct" | "variant":
                shape, fields = tagged(body["kind"])
                is_named = isinstance(fields, dict)
                ids = fields["fields"] if is_named else fields or []
                has_private = fields["has_stripped_fields"] if is_named else None in ids
                if not has_private:
                    state(f"{shape} {item.kind} {text(body.get('discriminant'))}".strip())
                self.describe_members(path, item, ids, not has_private)
            case "enum":
                self.describe_members(path, item, body["variants"], True)
            case "trait":
                state("unsafe " * body["is_unsafe"] + f"trait: {text(body['bounds'])}")
                if body["is_dyn_compatible"]:
                    state("dyn compatible")
                self.describe_members(path, item, body["items"], True)
            case "struct_field":
                state(f"field: {text(body)}")
            case "constant" | "assoc_const" | "static":
                state(f"{item.kind}: {text(body['type'])}")
            case _:
                state(f"{item.kind} {text(body)}")
        if item.kind in TYPES:
            # A parameter may gain a default, so each default is a fact of its own.
            generics = copy.deepcopy(body["generics"])
            for parameter in generics["params"]:
                if default := tagged(parameter["kind"])[1].pop("default", None):
                    state(f"default {parameter['name']} = {text(default)}")
            state(f"generics {text(generics)}")
            for block in self.promised(item.members(body.get("impls", body.get("implementations")))):
                self.describe_impl(path, block)

    def describe_members(self, path, item, ids, is_complete):
        members = item.members(ids)
        for member in self.promised(members):
            self.describe(f"{path}::{member.name}", member, {})
        if is_complete and "non_exhaustive" not in item.attributes and not path.startswith(GENERATED):
            self.facts[path].add("exhaustive")
            default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
            self.required[path] = {one.name for one in members if not one.body.get(default.get(one.kind))}

    def describe_impl(self, path, block):
        body = block.body
        trait = body["trait"] and body["trait"]["path"].split("::")[-1]
        is_ignored = trait in UNSTABLE_TRAITS or (path.startswith(GENERATED) and trait in DERIVED_IF_POSSIBLE)
        if body["blanket_impl"] or body["is_negative"] or is_ignored:
            return
        # A type also lists the conversions from it, which must not promise a hidden target.
        if self.is_released and (target := body["for"].get("resolved_path")):
            item = self.resolve(block.crate, target["id"])
            if isinstance(item, Item) and item.kind in TYPES and item not in self.names:
                return
        scope = {"Self": self.text(block.crate, body["for"], {})}
        text = lambda value: self.text(block.crate, value, scope)
        members = block.members(body["items"])
        if trait:
            types = sorted(f", {one.name} = {text(one.body['type'])}" for one in members if one.kind == "assoc_type")
            # The conditions of an auto trait depend on private fields.
            generics = "" if body["is_synthetic"] else text(body["generics"])
            self.facts[path].add(f"impl{generics} {text(body['trait'])} for {scope['Self']}{''.join(types)}")
        else:
            context = f" in impl{text(body['generics'])} {scope['Self']}" if "<" in scope["Self"] else ""
            for member in self.promised(members):
                self.describe(f"{path}::{member.name}", member, scope, context)

    def text(self, crate, value, scope):
        """Renders a type, a bound or generics. Rare forms keep the structure of their JSON, so no detail is lost."""
        text = lambda value: self.text(crate, value, scope)
        match value:
            case None:
                return ""
            case list():
                return ", ".join(map(text, value))
            case {"id": id, "args": arguments}:
                return self.path_text(crate, id, arguments, scope)
            case {"generic": name}:
                return scope.get(name, name)
            case {"params": parameters, "where_predicates": predicates}:
                named = [one for one in parameters if not one["kind"].get("type", {}).get("is_synthetic")]
                return f"<{text(named + predicates)}>" if named or predicates else ""
            case {"angle_bracketed": inner}:
                return f"<{text(inner['args'] + inner['constraints'])}>"
            case {"borrowed_ref": inner}:
                return f"&{text(inner['lifetime'])} {'mut ' * inner['is_mutable']}{text(inner['type'])}"
            case {"tuple": inner}:
                return f"({text(inner)})"
            case {"trait_bound": {"trait": inner, "generic_params": [], "modifier": "none"}}:
                return text(inner)
            case {"resolved_path": inner} | {"primitive": inner} | {"type": inner} if len(value) == 1:
                return text(inner)
            case dict():
                return "{" + ", ".join(f"{key}: {text(inner)}" for key, inner in value.items() if inner) + "}"
        return str(value)

    def path_text(self, crate, id, arguments, scope):
        item = self.resolve(crate, id)
        if isinstance(item, str):
            return item + self.text(crate, arguments, scope)
        item = self.renamed_type(item) or item
        if item.kind == "type_alias" and not item.body["generics"]["params"]:
            return self.text(item.crate, item.body["type"], {})
        if item not in self.names:
            # Users cannot name this type, but they can use its members.
            self.names[item] = item.name
            self.pending.append(item)
        return self.names[item] + self.text(crate, arguments, scope)


def breaks(released, current):
    """Yields the path and description of each breaking change."""
    removed = released.facts.keys() - current.facts.keys()
    # An implementation is listed only under the types and traits of its own crate.
    implementations = {fact for facts in current.facts.values() for fact in facts if fact.startswith("impl")}
    for path, facts in sorted(released.facts.items()):
        if path in removed:
            if path.rpartition("::")[0] not in removed:
                yield path, "removed"
            continue
        if lost := facts - current.facts[path] - implementations:
            gained = current.facts[path] - facts
            lines = [f"- {fact}" for fact in sorted(lost)] + [f"+ {fact}" for fact in sorted(gained)]
            yield path, "\n    ".join(["changed", *lines])
        if path in released.required and (added := current.required.get(path, set()) - released.required[path]):
            yield path, f"users must now list or implement {', '.join(sorted(added))}"


def main(released_directory, current_directory):
    released = Interface(released_directory)
    if not released.facts:
        sys.exit(f"{released_directory} has no rustdoc JSON; delete it and try again")
    found = list(breaks(released, Interface(current_directory, released)))
    for path, change in found:
        print(f"{path}: {change}")
    print(f"compared {len(released.facts)} public paths; breaking changes: {len(found)}")
    sys.exit(bool(found))


if __name__ == "__main__":
    main(*sys.argv[1:])
