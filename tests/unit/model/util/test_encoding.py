"""Text is UTF-8. Only what an earlier release has stored may be something else."""

import pytest

from k8s_core.errors import FormulaError
from k8s_core.model.backups import backup
from k8s_core.model.util import encoding
from k8s_core.system import files

PEM = "-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n"


@pytest.mark.parametrize("codec", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_wide_text_is_refused_without_being_quoted(codec):
    with pytest.raises(FormulaError, match="UTF-16") as raised:
        encoding.decode("s3cret\n".encode(codec))
    assert "s3cret" not in str(raised.value)


def test_key_in_a_backup_opens_however_it_was_saved(saved):
    texts = backup.texts_of({"shared/a.pub": backup.ArchivedFile(0o600, saved(f"{PEM}# für alle\n"))})
    assert texts["shared/a.pub"].startswith(PEM)


def test_file_of_the_kernel_keeps_its_nuls_and_survives_a_stray_byte(tmp_path):
    (tmp_path / "cmdline").write_bytes(b"a\0" * 8 + b"\xff\0")
    assert files.text(str(tmp_path / "cmdline")).split("\0") == [*"aaaaaaaa", "\ufffd", ""]
