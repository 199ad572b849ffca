"""Tables of the lake in the catalogs of a company: what its other tools find there."""

from __future__ import annotations

import shutil
import socket
from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import pyarrow as pa
import pyarrow.compute as pc
import pytest
from pyiceberg.catalog import Catalog
from pyiceberg.table import Table
from pyiceberg.table.update import AddSnapshotUpdate, RemoveSnapshotsUpdate
from requests import Timeout

from tests.servers.iceberg import rest_catalog
from tests.servers.storage import StorageServer
from tests.support.ports import free_port
from tondo.features.offline.iceberg import IcebergLake, catalogs
from tondo.features.offline.iceberg.catalogs import open_named_catalog
from tondo.features.offline.iceberg.files import list_files_recursively, remove_files
from tondo.features.offline.iceberg.publishing import CatalogPublisher
from tondo.features.offline.lake import Condition, TableSpec
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.offline.tables.maintenance import RetentionPlan
from tondo.features.system.clock import SystemClock

PLAIN = TableSpec("lake.plain", pa.schema([("key", pa.string()), ("number", pa.int64())]))
WIDER = TableSpec(PLAIN.name, PLAIN.schema.append(pa.field("value", pa.float64())))


@pytest.fixture(scope="module")
def rest(storage: StorageServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Iceberg's own REST server."""
    with rest_catalog(tmp_path_factory.mktemp("catalog"), storage.environment) as address:
        yield address


@pytest.fixture(params=["sql"])
def kind(request: pytest.FixtureRequest) -> str:
    """The kind of the company's catalog."""
    return str(request.param)


@pytest.fixture
def lake(kind: str, request: pytest.FixtureRequest, tmp_path: Path) -> IcebergLake:
    """A lake on this disk, or in an object storage for a catalog on a server."""
    if kind == "sql":
        return IcebergLake(tmp_path / "lake")
    return IcebergLake(request.getfixturevalue("place_on_servers"))


@pytest.fixture
def prefix(
    kind: str, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> str:
    """Configures the catalog ``company``; returns the prefix for a test's tables."""
    settings = {"TYPE": kind}
    if kind == "rest":
        settings["URI"] = request.getfixturevalue("rest")
    if kind == "sql":
        settings |= {"URI": f"sqlite:///{tmp_path}/company.db", "WAREHOUSE": str(tmp_path)}
    for name, value in settings.items():
        monkeypatch.setenv(f"PYICEBERG_CATALOG__COMPANY__{name}", value)
    return f"t{uuid4().hex[:8]}_"


class Published:
    """A lake's table as it is there, and in the company's catalog."""

    def __init__(self, lake: IcebergLake, prefix: str) -> None:
        self.publisher: CatalogPublisher = lake.publisher("company", prefix)
        self.catalog: Catalog = open_named_catalog("company")
        self._lake, self._name = lake, f"{prefix}{PLAIN.name}"

    def table(self) -> Table:
        """The table that other tools load."""
        return self.catalog.load_table(self._name)

    def follows(self) -> None:
        """Publishes it, and compares all that is kept."""
        assert self.publisher.run() == [PLAIN.name], self.publisher.problems
        assert self.publisher.run() == []
        there, history = self.table(), self._lake.history(PLAIN.name)
        kept = {one.id: set(one.tags) for one in history.snapshots}
        assert {one.snapshot_id for one in there.snapshots()} == kept.keys()
        tags = {name: ref.snapshot_id for name, ref in there.refs().items() if name != "main"}
        assert tags == {tag: snapshot for snapshot, found in kept.items() for tag in found}
        newest = max((one.sequence_number for one in there.snapshots()), default=0)
        # Iceberg's own library refuses a table with a lower number.
        assert there.metadata.last_sequence_number >= newest
        for snapshot in [*kept, None]:
            ours = self._lake.scan(PLAIN.name, snapshot=snapshot)
            theirs = there.scan(snapshot_id=snapshot).to_arrow()
            for name in theirs.column_names:
                assert sorted(theirs[name].to_pylist(), key=str) == sorted(
                    ours[name].to_pylist(), key=str
                )


def rows(*keys: str) -> pa.Table:
    """Some rows of the plain table."""
    return pa.table({"key": list(keys), "number": range(len(keys))}, schema=PLAIN.schema)


def lists(folder: str) -> set[str]:
    """The names of the lists of files in a table's folder."""
    names = (location.rpartition("/")[2] for location in list_files_recursively(folder))
    return {name for name in names if name.endswith(".avro")}


every_kind = pytest.mark.parametrize(
    "kind",
    ["sql", *(pytest.param(name, marks=pytest.mark.thorough) for name in ("rest", "glue"))],
    indirect=True,
)


@pytest.mark.thorough
@every_kind
def test_a_catalog_follows_every_change(lake: IcebergLake, prefix: str) -> None:
    """Rows, columns, tags and snapshots are the same, and an erasure reaches every snapshot."""
    lake.create(PLAIN)
    published = Published(lake, prefix)
    published.follows()
    first, _ = lake.append(PLAIN.name, rows("a", "b")), lake.append(PLAIN.name, rows("a", "c"))
    published.follows()
    lake.create(WIDER)
    wide = rows("d").append_column("value", pa.array([0.5]))
    second = lake.append(PLAIN.name, wide)
    published.follows()
    assert published.table().scan().to_arrow()["value"].to_pylist().count(0.5) == 1
    lake.compact(PLAIN.name)
    published.follows()
    operations = [one.summary.operation.value for one in published.table().snapshots()]
    assert operations == ["append", "append", "append", "replace"]
    lake.erase(PLAIN.name, ["key"], lambda found: pc.equal(found["key"], "a"))
    published.follows()
    now = SystemClock().now()
    lake.retain(PLAIN.name, RetentionPlan(tags={"kept": second}, gone=frozenset({first})), now)
    published.follows()
    assert len(published.table().snapshots()) == 3


@every_kind
def test_an_older_snapshot_can_change_alone(lake: IcebergLake, prefix: str) -> None:
    """An erasure can reach rows that the newest snapshot no longer has."""
    lake.create(PLAIN)
    lake.append(PLAIN.name, rows("a", "b"))
    lake.replace(PLAIN.name, [Condition("key", "==", "a")], rows("c"))
    last = lake.append(PLAIN.name, rows("d"))
    published = Published(lake, prefix)
    published.follows()
    lake.erase(PLAIN.name, ["key"], lambda found: pc.equal(found["key"], "a"))
    published.follows()
    lake.append(PLAIN.name, rows("e"))
    published.follows()
    assert published.table().current_snapshot().parent_snapshot_id == last


def test_a_table_that_other_tools_refuse_is_mended(lake: IcebergLake, prefix: str) -> None:
    """Earlier versions of Tondo could add an older snapshot last, and left its number."""
    lake.create(PLAIN)
    lake.append(PLAIN.name, rows("a"))
    lake.append(PLAIN.name, rows("b"))
    published = Published(lake, prefix)
    published.follows()
    there = published.table()
    oldest = there.snapshots()[0]
    again = (
        RemoveSnapshotsUpdate(snapshot_ids=[oldest.snapshot_id]),
        AddSnapshotUpdate(snapshot=oldest),
    )
    published.catalog.commit_table(there, (), again)
    assert published.table().metadata.last_sequence_number == oldest.sequence_number
    Published(lake, prefix).follows()


@every_kind
def test_a_table_that_is_dropped_there_is_not_lost(lake: IcebergLake, prefix: str) -> None:
    """Some tools then remove its folder and its lists of files."""
    lake.create(PLAIN)
    lake.append(PLAIN.name, rows("a", "b"))
    published = Published(lake, prefix)
    published.follows()
    folder = published.table().location()
    published.catalog.drop_table(f"{prefix}{PLAIN.name}")
    remove_files(list_files_recursively(folder))
    assert lake.scan(PLAIN.name).num_rows == 2
    again = Published(lake, prefix)
    again.follows()


def test_copies_that_no_snapshot_needs_are_removed(lake: IcebergLake, prefix: str) -> None:
    """Those of erased rows at once, because they have the bounds of columns."""
    lake.create(PLAIN)
    published = Published(lake, prefix)
    first = [lake.append(PLAIN.name, rows(key)) for key in "abcd"][:3]
    published.follows()
    folder = published.table().location()
    lake.erase(PLAIN.name, ["key"], lambda found: pc.equal(found["key"], "d"))
    assert lists(folder) <= lists(f"{lake.place.tables}/lake/plain")
    published.follows()
    lake.retain(PLAIN.name, RetentionPlan(gone=frozenset(first)), 0)
    published.follows()
    assert lists(folder) == lists(f"{lake.place.tables}/lake/plain")


def test_a_table_of_others_is_left_alone(lake: IcebergLake, prefix: str) -> None:
    """It is named, and does not keep the other tables from being published."""
    published = Published(lake, prefix)
    published.catalog.create_namespace(f"{prefix}lake")
    place = f"{lake.place.tables}/theirs"
    published.catalog.create_table(f"{prefix}{PLAIN.name}", PLAIN.schema, location=place)
    lake.create(PLAIN)
    lake.create(TableSpec("lake.second", PLAIN.schema))
    assert published.publisher.run() == ["lake.second"]
    (problem,) = published.publisher.problems.values()
    assert "another table" in problem.what
    assert published.table().location() == place
    published.catalog.drop_table(f"{prefix}{PLAIN.name}")
    published.follows()
    assert not published.publisher.problems


def test_what_others_add_there_goes_with_the_next_update(lake: IcebergLake, prefix: str) -> None:
    """Only the lake decides what its tables have."""
    lake.create(PLAIN)
    published = Published(lake, prefix)
    published.follows()
    published.table().append(rows("theirs"))
    lake.append(PLAIN.name, rows("ours"))
    published.follows()


def test_a_catalog_that_is_away_is_not_asked_for_each_table(
    place_on_servers: LakeLocation, monkeypatch: pytest.MonkeyPatch, rest: str
) -> None:
    """It catches up as soon as it is back."""
    lake = IcebergLake(place_on_servers)
    names = ["lake.first", "lake.second"]
    for name in names:
        lake.create(TableSpec(name, PLAIN.schema))
    publisher = lake.publisher("company", f"t{uuid4().hex[:8]}_")
    monkeypatch.setenv("PYICEBERG_CATALOG__COMPANY__URI", f"http://127.0.0.1:{free_port()}")
    assert publisher.run() == []
    assert list(publisher.problems) == names
    assert "company" in publisher.problems[names[0]].what
    monkeypatch.setenv("PYICEBERG_CATALOG__COMPANY__URI", rest)
    assert sorted(publisher.run()) == names
    assert not publisher.problems


def test_a_catalog_that_says_nothing_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """A frozen server takes connections, and never answers."""
    monkeypatch.setattr(catalogs, "_REQUEST_TIMEOUT_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        address = f"http://127.0.0.1:{frozen.getsockname()[1]}"
        monkeypatch.setenv("PYICEBERG_CATALOG__COMPANY__URI", address)
        with pytest.raises(Timeout):
            open_named_catalog("company")


def test_a_copied_lake_does_not_touch_the_original(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It takes the table over, with copies of its own that name the copied files."""
    monkeypatch.setenv("PYICEBERG_CATALOG__COMPANY__URI", f"sqlite:///{tmp_path}/company.db")
    monkeypatch.setenv("PYICEBERG_CATALOG__COMPANY__WAREHOUSE", str(tmp_path))
    original = IcebergLake(tmp_path / "original")
    original.create(PLAIN)
    original.append(PLAIN.name, rows("a", "b"))
    Published(original, "t_").follows()
    before = list_files_recursively(f"file://{tmp_path}/original")
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    published = Published(IcebergLake(tmp_path / "copy"), "t_")
    published.follows()
    read = [task.file.file_path for task in published.table().scan().plan_files()]
    assert all(path.startswith(f"file://{tmp_path}/copy/") for path in read), read
    assert list_files_recursively(f"file://{tmp_path}/original").keys() == before.keys()
