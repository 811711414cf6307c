"""What tools/configure-master stores on a master, for the masters of tests that have no systemd."""

import json
from pathlib import Path

from k8s_core.master.backup.identity import STORED
from k8s_core.master.state import task_log
from k8s_core.system import files

# Made by age-keygen for these tests, most of which must run without that program.
RECIPIENT = "age1waupfy0s39725875ze02arw3z36kd4n7zhgl5kw25d6dzetj63jqtt707r"
IDENTITY = f"""\
# created: 2027-01-08T21:09:17Z
# public key: {RECIPIENT}
AGE-SECRET-KEY-1DNCN5SQ2TSMXCAXG7QPFW62R036EPR9D94CCLG0KPU5LYQGY2Q4Q2NX3LV
"""


def write(config_dir: Path) -> Path:
    """Give a master a stored identity, and settings that turn all timers off. Keep what it has. Return the identity's path."""
    identity, settings = config_dir / "backup.key", config_dir / task_log.SCHEDULE
    config_dir.mkdir(parents=True, exist_ok=True)
    if not identity.exists():
        identity.touch(0o600)
        identity.write_text(IDENTITY)
        Path(f"{identity}{STORED}").write_text(RECIPIENT)
    stored = {task_log.OFF: [*task_log.WORKFLOWS], "timeout_s": 7200, **files.load(str(settings))}
    settings.write_text(json.dumps(stored | {"identity": str(identity)}))
    return identity
