"""Copies of files for other nodes."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tondo.features.errors import Unavailable
from tondo.features.system.shared_files import open_share


def test_copies_are_exact_and_temporary(tmp_path: Path) -> None:
    contents = {"empty": b"", "a b/rows.csv.gz": b"not even gzip"}
    (tmp_path / "sent" / "a b").mkdir(parents=True)
    for name, content in contents.items():
        (tmp_path / "sent" / name).write_bytes(content)
    with open_share(str(tmp_path / "exchange")) as share:
        files = share.add_folder(tmp_path / "sent")
        shutil.rmtree(tmp_path / "sent")
        with files.local_folder() as folder:
            assert {name: (folder / name).read_bytes() for name in files.names} == contents
    assert not folder.exists()
    assert list((tmp_path / "exchange").iterdir()) == []
    with pytest.raises(Unavailable, match="were removed"):
        files.copy_to(tmp_path / "late")
