"""This package has all code that tests, soak scripts and benchmarks share."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# How long a test waits for anything. It only ends a test that hangs, so no test depends on the machine's speed.
TIMEOUT_S = 600
# A command of the formula, such as a rotation, waits many times itself.
COMMAND_TIMEOUT_S = 3 * TIMEOUT_S
