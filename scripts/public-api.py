#!/usr/bin/env python3
"""Reads rustdoc's JSON for check-api.sh. Rustdoc describes each crate alone, and leaves out what it re-exports."""

import argparse
import json
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

# Integers below these keys are not ids.
NOT_IDS = ("span", "attrs", "crate_id")
HIDDEN = {"other": "#[doc(hidden)]"}
HEAD = """\
//! Every public path of the last release can still be imported. `scripts/check-api.sh --freeze` writes this file.

#![allow(unused_imports, deprecated)]
"""


def name_of(crate: Json) -> str:
    return str(crate["index"][str(crate["root"])]["name"])


def renumbered(value: Any, ids: dict[int, int], offset: int) -> Any:
    """Replaces the ids that `ids` has, and adds `offset` to the others."""
    if isinstance(value, dict):
        return {key: inner if key in NOT_IDS else renumbered(inner, ids, offset) for key, inner in value.items()}
    if isinstance(value, list):
        return [renumbered(inner, ids, offset) for inner in value]
    return ids.get(value, value + offset) if type(value) is int else value


def inlined(crates: list[Json]) -> Json:
    """The first crate, with the items of the others as its own."""
    step = 1 + max(int(key) for crate in crates for key in [*crate["index"], *crate["paths"]])
    homes = {
        (summary["kind"], *summary["path"]): int(key) + number * step
        for number, crate in enumerate(crates)
        for key, summary in crate["paths"].items()
        if summary["crate_id"] == 0
    }
    own = {name_of(crate) for crate in crates}
    whole = {**crates[0], "index": {}, "paths": {}, "external_crates": {}}
    for number, crate in enumerate(crates):
        offset = number * step
        externals = {int(key): external for key, external in crate["external_crates"].items()}
        whole["external_crates"].update({str(key + offset): external for key, external in externals.items()})
        places = ((int(key), (summary["kind"], *summary["path"])) for key, summary in crate["paths"].items())
        ids = {key: homes[place] for key, place in places if place in homes}
        for table in ("index", "paths"):
            for key, entry in crate[table].items():
                origin = entry["crate_id"]
                # The crate that defines an item has its entry.
                if origin == 0 or externals[origin]["name"] not in own or int(key) not in ids:
                    moved = {**renumbered(entry, ids, offset), "crate_id": origin and origin + offset}
                    whole[table][str(int(key) + offset)] = moved
    return whole


def members(index: Json, module: Json, entered: frozenset[int] = frozenset()) -> Iterator[tuple[str, Json | None]]:
    """The public names in a module, each with its item unless a crate outside the workspace defines it."""
    for key in module["inner"]["module"]["items"]:
        item = index[str(key)]
        if item["visibility"] != "public" or HIDDEN in item["attrs"]:
            continue
        use = item["inner"].get("use")
        if use is None:
            yield item["name"], item
            continue
        target = index.get(str(use["id"]))
        if not use["is_glob"]:
            yield use["name"], target
        elif target is not None and use["id"] not in entered:
            yield from members(index, target, entered | {use["id"]})


def imports(index: Json, module: Json, path: list[str], outer: frozenset[int] = frozenset()) -> Iterator[str]:
    """A statement for each module that imports all its names."""
    found = sorted(members(index, module), key=lambda member: member[0])
    names = ", ".join(dict.fromkeys(name for name, _ in found))
    if names:
        statement = f"const _: () = {{ use {'::'.join(path)}::{{{names}}}; }};"
        yield textwrap.fill(statement, 120, initial_indent=" " * 4, subsequent_indent=" " * 8, break_long_words=False)
    for name, item in found:
        if item is not None and "module" in item["inner"] and item["id"] not in outer:
            yield from imports(index, item, [*path, name], outer | {item["id"]})


def test_of(crates: list[Json]) -> str:
    index = inlined(crates)["index"]
    roots = [item for item in index.values() if item["inner"].get("module", {}).get("is_crate")]
    lines = [line for root in roots for line in imports(index, root, [root["name"]])]
    return "\n".join([HEAD, "#[rustfmt::skip]", "mod paths {", *lines, "}"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "what",
        choices=["inline", "test"],
        help="inline: print the first crate with the items of the others; test: print Rust that imports all paths",
    )
    parser.add_argument("files", type=Path, nargs="+", metavar="JSON")
    options = parser.parse_args()
    crates = [json.loads(file.read_bytes()) for file in options.files]
    print(json.dumps(inlined(crates)) if options.what == "inline" else test_of(crates))


if __name__ == "__main__":
    main()
