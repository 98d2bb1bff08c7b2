#!/usr/bin/env python3
"""Prints the licence notices of the libraries that millrace and millrace-bench are built from.

It reads the crates' sources as Cargo has downloaded them, with the C libraries that some of them contain.
"""

import argparse
import json
import re
import subprocess
from pathlib import Path
from typing import Any

CHECKOUT = Path(__file__).resolve().parents[2]
BUILT = ["--locked", "--features", "millrace-bench/rdkafka"]
NOTICE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)(s?[-._].*)?", re.IGNORECASE)


def cargo(*arguments: str) -> str:
    return subprocess.run(["cargo", *arguments, *BUILT], cwd=CHECKOUT, stdout=subprocess.PIPE, text=True, check=True).stdout


def libraries() -> list[dict[str, Any]]:
    """The crates from a registry that the programs link on this platform."""
    tree = cargo("tree", "-p", "millrace", "-p", "millrace-bench", "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    packages = json.loads(cargo("metadata", "--format-version", "1", "--filter-platform", "host-tuple"))["packages"]
    return [package for package in packages if package["source"] and (package["name"], "v" + package["version"]) in linked]


def notices(package: dict[str, Any]) -> list[str]:
    files = sorted(Path(package["manifest_path"]).parent.rglob("*"))
    found = [file for file in files if NOTICE.fullmatch(file.name) and file.suffix != ".rs" and file.is_file()]
    return [file.read_text(encoding="utf-8", errors="replace").strip() for file in found]


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    numbers: dict[str, int] = {}
    print("The programs contain these libraries. The numbered notices follow the list.\n")
    for package in libraries():
        own = sorted({numbers.setdefault(text, len(numbers) + 1) for text in notices(package)})
        # Some crates state their licence only in their manifest.
        where = ", ".join(f"[{number}]" for number in own) or package["repository"] or ", ".join(package["authors"])
        print(f"{package['name']} {package['version']} ({package['license']}): {where}")
    for text, number in numbers.items():
        print(f"\n{f' [{number}] ':=^80}\n\n{text}")


if __name__ == "__main__":
    main()
