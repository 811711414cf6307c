"""
Names the files that pin an older release of Salt than the newest of its series. Run it before a release.

It asks the package index, so CI never runs it: a new release of Salt must not fail an unchanged commit.
"""

import re
import subprocess
import sys
from collections.abc import Iterable

from tests.support import ROOT

# For each file, what comes before a release that the tests use.
PINS = {
    "tests/requirements.in": r"salt==",
    "tests/requirements.txt": r"salt==",
    "lab/kclab/image.py": r'SALT = "',
    "tests/soak/systems": r"MINION_SALT=",
}


def pinned() -> dict[str, list[str]]:
    """Return the files that pin each release."""
    releases: dict[str, list[str]] = {}
    for name, prefix in PINS.items():
        for release in re.findall(rf"{prefix}(\d{{4}}\.\d+)", (ROOT / name).read_text()):
            releases.setdefault(release, []).append(name)
    return releases


def stale(pins: dict[str, list[str]], available: Iterable[str]) -> list[str]:
    """Return a sentence for each pin with a newer release in its series, and for each series that is newer than all pins."""
    numbers = sorted(tuple(map(int, release.split("."))) for release in available if re.fullmatch(r"\d{4}\.\d+", release))
    newest = {str(series): f"{series}.{number}" for series, number in numbers}
    errors = [
        f"{', '.join(names)}: Salt {release} is pinned, but the newest of its series is {latest}."
        for release, names in pins.items()
        if (latest := newest.get(release[:4], "not known")) != release
    ]
    later = [release for series, release in newest.items() if series > max(pins)[:4]]
    return errors + [f"Salt {release} is of a series that nothing tests." for release in later]


def main() -> int:
    command = [sys.executable, "-m", "pip", "index", "versions", "--ignore-requires-python", "salt"]
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    if not (listing := re.search(r"^Available versions: (.+)$", process.stdout, re.MULTILINE)):
        print(f"pip cannot list the releases of Salt: {process.stderr.strip()}", file=sys.stderr)
        return 2
    errors = stale(pinned(), listing[1].split(", "))
    print("\n".join(errors) or f"Each pin is the newest of its series: {', '.join(sorted(pinned()))}.")
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
