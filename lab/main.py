"""Starts the lab's command line; written for old Pythons too, so that they get a sentence and no traceback."""

import os
import sys

if sys.version_info < (3, 10):  # noqa: UP036
    sys.exit("lab: Python 3.10 or newer is needed; this is " + sys.version.split()[0] + ".")

sys.path.insert(0, os.path.dirname(os.path.realpath(__file__)))

from kclab.cli import main  # noqa: E402  (only after the version is known to be good)

sys.exit(main(sys.argv[1:]))
