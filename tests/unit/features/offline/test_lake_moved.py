"""A lake that was renamed, copied or restored elsewhere is whole there, and apart from others."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pytest
from pyiceberg.typedef import Record

from tests.support.paths import ROOT
from tondo.features.durations import DAY
from tondo.features.errors import DamagedData
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.iceberg.files import ReferencedFileCollector
from tondo.features.offline.iceberg.manifests import (
    read_entries,
    read_live_entries,
    read_manifest_list,
)
from tondo.features.offline.lake import TableSpec
from tondo.features.offline.tables.lake_location import previous_locations
from tondo.features.offline.tables.maintenance import Retention, plan_retention
from tondo.features.testing import ManualClock

NOW = 20_000 * DAY
KEYED = TableSpec("lake.keyed", pa.schema([("key", pa.string()), ("n", pa.int64())]), "key", 2)
PLAIN = TableSpec("lake.plain", pa.schema([("n", pa.int64())]))


def rows(first: int) -> pa.Table:
    """Three rows; one has no key."""
    return pa.table({"key": ["a", "b", None], "n": [first, first + 1, first + 2]})


def filled(root: Path) -> IcebergLake:
    """Two tables with a past: rows were added, merged and erased, and a day has a tag."""
    lake = IcebergLake(root, ManualClock(NOW))
    for table in (KEYED, PLAIN):
        lake.create(table)
    for first in (0, 10, 20):
        lake.append(KEYED.name, rows(first), digest=f"d{first}")
    lake.append(PLAIN.name, pa.table({"n": [1]}))
    lake.compact(KEYED.name)
    lake.erase(KEYED.name, ["n"], lambda found: pc.equal(found["n"], 10))
    lake.retain(
        KEYED.name, plan_retention(lake.history(KEYED.name), Retention(DAY, DAY), (), NOW), 0
    )
    return lake


def told(lake: IcebergLake) -> dict[str, Any]:
    """Everything that the lake says of its tables: their past, and the rows of each snapshot."""
    return {
        name: (
            lake.history(name),
            lake.describe(name),
            [lake.scan(name, snapshot=one.id).to_pydict() for one in lake.history(name).snapshots],
        )
        for name in lake.tables()
    }


def contents(root: Path) -> dict[Path, bytes]:
    """Every file but the locks."""
    files = (path for path in root.rglob("*") if path.is_file() and path.parent.name != "locks")
    return {path.relative_to(root): path.read_bytes() for path in files}


def check_files(lake: IcebergLake) -> None:
    """What the tables know is what lies here, as long as it says."""
    for name in lake.tables():
        table = lake._table(name)
        known = ReferencedFileCollector(table.io)(table)
        folder = lake.root.joinpath(*name.split("."))
        assert known == {f"file://{path}" for path in folder.rglob("*") if path.is_file()}
        for snapshot in table.snapshots():
            for manifest in snapshot.manifests(table.io):
                path = Path(manifest.manifest_path.removeprefix("file://"))
                assert manifest.manifest_length == path.stat().st_size


def test_a_renamed_lake_is_whole(tmp_path: Path) -> None:
    """Its tables, their past and their files are those of before, and it goes on."""
    before = told(filled(tmp_path / "old"))
    (tmp_path / "old").rename(tmp_path / "new")
    lake = IcebergLake(tmp_path / "new", ManualClock(NOW + 3 * DAY))
    assert told(lake) == before
    check_files(lake)
    assert previous_locations(lake.place) == set()
    lake.append(KEYED.name, rows(30), digest="d30")
    lake.compact(KEYED.name)
    verdict = plan_retention(lake.history(KEYED.name), Retention(DAY, DAY), (), NOW + 3 * DAY)
    assert lake.retain(KEYED.name, verdict, NOW).snapshots
    assert lake.erase(KEYED.name, ["n"], lambda found: pc.equal(found["n"], 20)).rows
    assert sorted(lake.scan(KEYED.name)["n"].to_pylist()) == [0, 1, 2, 11, 12, 21, 22, 30, 31, 32]
    check_files(lake)
    assert not (tmp_path / "old").exists()


def test_a_copy_and_its_original_are_apart(tmp_path: Path) -> None:
    """No file of the original changes with the copy, and each has its own rows afterwards."""
    original = filled(tmp_path / "one")
    before = contents(original.root)
    shutil.copytree(original.root, tmp_path / "two")
    copy = IcebergLake(tmp_path / "two", ManualClock(NOW))
    copy.append(KEYED.name, rows(30))
    copy.erase(KEYED.name, ["key"], lambda found: pc.equal(found["key"], "a"))
    assert contents(original.root) == before
    original.append(PLAIN.name, pa.table({"n": [2]}))
    assert original.describe(KEYED.name).rows == 8
    assert copy.describe(KEYED.name).rows == 8 + 3 - 3
    assert (original.describe(PLAIN.name).rows, copy.describe(PLAIN.name).rows) == (2, 1)


def test_there_and_back_changes_nothing(tmp_path: Path) -> None:
    """Of manifests only the paths are renewed: brought back, each is the same byte for byte."""
    root = filled(tmp_path / "old").root
    before = {path: data for path, data in contents(root).items() if path.suffix == ".avro"}
    root.rename(tmp_path / "a longer name")
    moved = contents(IcebergLake(tmp_path / "a longer name").root)
    assert not any(moved[path] == data for path, data in before.items())
    (tmp_path / "a longer name").rename(root)
    again = contents(IcebergLake(root).root)
    assert {path: data for path, data in again.items() if path.suffix == ".avro"} == before


def test_another_name_of_the_folder_is_no_other_place(tmp_path: Path) -> None:
    """Whoever comes by a link changes nothing for those who come by the folder itself."""
    lake = filled(tmp_path / "lake")
    before = contents(lake.root)
    (tmp_path / "link").symlink_to(lake.root)
    assert told(IcebergLake(tmp_path / "link", ManualClock(NOW))) == told(lake)
    assert contents(lake.root) == before


def test_all_who_open_it_at_once_find_it_whole(tmp_path: Path) -> None:
    """One of them relocates the lake, and the others wait for that."""
    before = told(filled(tmp_path / "old"))
    (tmp_path / "old").rename(tmp_path / "new")
    with ThreadPoolExecutor(4) as pool:
        opened = [pool.submit(IcebergLake, tmp_path / "new", ManualClock(NOW)) for _ in range(4)]
        assert all(told(lake.result()) == before for lake in opened)


def test_half_a_copy_is_refused(tmp_path: Path) -> None:
    """A manifest that is missing is told at once, instead of being looked for in the original."""
    root = filled(tmp_path / "old").root
    shutil.copytree(root, tmp_path / "new")
    manifest = next((tmp_path / "new" / "lake" / "keyed").rglob("*-m0.avro"))
    manifest.unlink()
    with pytest.raises(DamagedData, match=manifest.name):
        IcebergLake(tmp_path / "new")


def killed(root: Path) -> int:
    """Opens the lake in processes that die at their next file, until one does not; how many."""
    from tondo.features.offline.iceberg import relocation

    def replace(location: str, content: bytes, write: Any = relocation._replace_file) -> None:
        is_news = Path(location.removeprefix("file://")).read_bytes() != content
        write(location, content)
        if is_news:
            os.kill(os.getpid(), signal.SIGKILL)

    for count in range(1_000):
        if os.fork() == 0:
            relocation._replace_file = replace
            IcebergLake(root)
            os._exit(0)
        if os.wait()[1] == 0:
            return count
    raise AssertionError("it does not get on")


@pytest.mark.thorough
def test_a_relocation_that_is_killed_goes_on(tmp_path: Path) -> None:
    """Killed behind every single file that it renews, it loses nothing and comes to its end."""
    before = told(filled(tmp_path / "old"))
    (tmp_path / "old").rename(tmp_path / "new")
    code = f"from pathlib import Path; from {__name__} import killed"
    call = f"print(killed(Path({str(tmp_path / 'new')!r})))"
    ran = subprocess.run(
        [sys.executable, "-c", f"{code}; {call}"],
        capture_output=True, text=True, check=True, cwd=ROOT,
    )  # fmt: skip
    lake = IcebergLake(tmp_path / "new", ManualClock(NOW))
    assert int(ran.stdout) > len(list(lake.root.rglob("*.avro")))
    assert told(lake) == before
    check_files(lake)


@pytest.mark.parametrize("is_removed_first", [False, True])
def test_a_process_that_had_the_lake_open_sees_a_restored_one(tmp_path, is_removed_first):
    """Both catalogs have had the same number of commits, so SQLite would keep its cached pages."""
    root = tmp_path / "lake"
    for n in (1, 2):
        shutil.rmtree(root, ignore_errors=True)
        IcebergLake(root).create(PLAIN)
        IcebergLake(root).append(PLAIN.name, pa.table({"n": [n]}))
        assert IcebergLake(root).scan(PLAIN.name)["n"].to_pylist() == [n]
        shutil.copytree(root, tmp_path / f"backup-{n}")
    if is_removed_first:
        shutil.rmtree(root)
    shutil.copytree(tmp_path / "backup-1", root, dirs_exist_ok=True)
    assert IcebergLake(root).scan(PLAIN.name)["n"].to_pylist() == [1]


def test_manifests_are_read_as_pyiceberg_reads_them(tmp_path):
    lake = filled(tmp_path)
    for table in map(lake._table, lake.tables()):
        for snapshot in table.snapshots():
            manifests = read_manifest_list(table.io, snapshot.manifest_list)
            assert [*map(fields, manifests)] == [*map(fields, snapshot.manifests(table.io))] != []
            for manifest, read in product(manifests, (read_entries, read_live_entries)):
                expected = manifest.fetch_manifest_entry(table.io, read is read_live_entries)
                assert fields(read(table.io, manifest)) == fields(expected)


def fields(value):
    """All values of a record, whose own comparison looks only at its path."""
    if isinstance(value, Record):
        return type(value), fields(value._data)
    return [*map(fields, value)] if isinstance(value, list) else value
