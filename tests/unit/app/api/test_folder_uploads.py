"""Folders of rows, with their key=value partitions, are read alike here and over the API."""

from __future__ import annotations

from pathlib import Path

import pytest

import tondo as python_api
from tests.conftest import Tondo
from tests.support.loopback import on_port
from tondo.app.api.application import build_app
from tondo.app.client import connection
from tondo.app.client.connection import Connection
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import open_platform
from tondo.app.installation.jobs.work import OperationStore
from tondo.features.reading.files import list_data_files

PARTITIONS = ("card=a/day=1", "card=b%2Fc d/day=1", "card=é&+/day=__HIVE_DEFAULT_PARTITION__")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Payments whose card is only in the names of folders."""
    for number, partition in enumerate(PARTITIONS):
        file = tmp_path / "payments" / partition / "part-0.csv"
        file.parent.mkdir(parents=True)
        file.write_text(f"amount,paid_at\n{number}.5,2020-01-01T00:00:00Z\n")
    (tmp_path / "payments" / "_SUCCESS").touch()
    return tmp_path / "payments"


def test_uploads_keep_their_partitions(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also for a single partition, a single file, and files that are sent in parts."""
    monkeypatch.setattr(connection, "_PART", 16)
    monkeypatch.chdir(folder / "card=a")
    platform = open_platform()
    key, desk = platform.keys().create("me", role="operator"), OperationStore(platform.home.work)
    with on_port(build_app(platform)) as port:
        api = Connection(f"http://127.0.0.1:{port}", key)
        for path in (folder, *map(Path, (".", "..", "day=1", "day=1/part-0.csv"))):
            here, there = (
                [
                    (file.name, file.folders, file.path.read_bytes())
                    for file in list_data_files([each])
                ]
                for each in (path, desk.rows("key:me", api.upload_rows(path)))
            )
            assert here == there
            assert all(folders for _, folders, _ in there)


@pytest.mark.thorough
def test_a_team_ingests_a_partitioned_folder(folder: Path, shop: Path, tondo: Tondo) -> None:
    """Direct access then finds that the table has exactly these rows."""
    assert tondo("apply", shop, "--yes").code == 0
    platform = open_platform()
    key = platform.keys().create("me", role="developer", projects=["shop"])
    with on_port(build_app(platform)) as port:
        python_api.connect(f"http://127.0.0.1:{port}", key).ingest("payments", folder)
    assert python_api.open().ingest("payments", folder)["nothingToDo"]
    rows = [{"card": card, "event_time": "2020-01-01T01:00:00Z"} for card in ("a", "b/c d", "é&+")]
    means = python_api.open().join(rows, "spending:mean_3h")["spending__mean_3h"]
    assert means.to_pylist() == [0.5, 1.5, 2.5]


@pytest.mark.parametrize(
    "path", ["", "/a/b", "a/../b", "a//b", "b/c", "a/\0", "a/" + "x" * 256, "a", "a/x.csv/y"]
)
def test_a_file_stays_inside_its_folder(tmp_path: Path, path: str) -> None:
    """And a folder is only for its sender, and only where rows are expected."""
    desk = OperationStore(tmp_path / "work")
    id = desk.start_folder_upload("me", "a")
    desk.append_folder_chunk("me", id, "a/x.csv", 0, b"1")
    with pytest.raises(BadInput):
        desk.append_folder_chunk("me", id, path, 0, b"1")
    with pytest.raises(NotFound):
        desk.rows("you", id)
    with pytest.raises(NotFound):
        desk.file("me", id)
