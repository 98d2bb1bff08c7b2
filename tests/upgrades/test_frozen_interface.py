"""Commands, flags, settings, routes, metrics and JSON keys of released builds are still there, unless a file in
frozen/changes/ lists them."""

import pytest
from conftest import VERSION
from frozen_folders import FROZEN, RELEASE
from frozen_interface import PARTS

LISTINGS = sorted(FROZEN.glob("*-interface.txt"))
CHANGED = {line for path in FROZEN.glob("changes/*.txt") for line in path.read_text().splitlines()}


@pytest.mark.parametrize("part", PARTS)
def test_nothing_that_a_release_offers_is_lost(part):
    offered = PARTS[part]()
    assert not offered & CHANGED, "frozen/changes/ lists what this build still has"
    # Earlier releases have fewer parts.
    listings = [listing for listing in LISTINGS if f"[{part}]\n" in listing.read_text()]
    assert {FROZEN / f"{release}-interface.txt" for release in (RELEASE[:8], VERSION)} & set(listings)
    for listing in listings:
        section = listing.read_text().split(f"[{part}]\n")[1].split("\n\n")[0]
        lost = sorted(set(section.splitlines()) - offered - CHANGED)
        assert not lost, f"{listing.name} has, and this build has not:\n" + "\n".join(lost)
