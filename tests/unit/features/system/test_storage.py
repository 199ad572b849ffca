"""A storage keeps the bytes that it is given."""

from __future__ import annotations

import gzip
from pathlib import Path

import pytest

from tondo.features.system.storage import local_storage


@pytest.mark.parametrize("name", ["rows.csv.gz", "rows.bz2", "rows.zst", "rows.lz4"])
def test_names_of_compressed_files_do_not_change_the_content(name: str, tmp_path: Path) -> None:
    content = gzip.compress(b"a,b\n" * 100)
    storage = local_storage(tmp_path)
    storage.write(name, content)
    assert (tmp_path / name).read_bytes() == storage.read(name) == content

    storage.upload(tmp_path / name, "digest")  # as in a backup
    storage.download("digest", tmp_path / "restored" / name)
    assert storage.read("digest") == (tmp_path / "restored" / name).read_bytes() == content
