"""The rows and permissions of ``store.dataset``, with its scans read in this process."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pytest

import tondo as python_api
from tests.support.app.two_projects import TwoProjects
from tests.unit.conftest import DEFINITIONS
from tondo.app.access.roles import Identity, Role
from tondo.app.data.features.service.datasets import RowSelection, find_table, plan_scan
from tondo.app.errors import BadInput, NotFound, Usage
from tondo.app.installation.compose import open_platform

START = datetime(2025, 3, 1, tzinfo=UTC)
ROWS = [{"card": c, "amount": n, "paid_at": START + timedelta(n)} for n, c in enumerate("abac")]


@pytest.fixture
def store(tmp_path):
    """Payments whose card is their id, so the third is a duplicate."""
    path, store = tmp_path / "definitions.py", python_api.open()
    path.write_text(DEFINITIONS.replace("    event_time", '    event_id="card", event_time'))
    store.apply(path)
    store.ingest("payments", ROWS)
    return store


def scan(name, columns=None, split=None, since=None, until=None, as_of=None):
    """Plans a dataset as an operator."""
    platform = open_platform()
    table = find_table(platform, Identity("ann", {"*": Role.OPERATOR}), name)
    return plan_scan(platform, table, RowSelection.parse(columns, split, since, until, as_of))


def values(scan, column="amount"):
    """Reads a column."""
    return pa.concat_tables(scan.tables())[column].sort().to_pylist()


def test_a_source_has_the_rows_that_count_and_its_table_has_all(store):
    """A duplicate stays excluded when its original is outside the time range."""
    assert values(scan("payments")) == [0, 1, 3]
    assert values(scan("payments", "amount", since="2025-03-02Z")) == [1, 3]
    assert values(scan("lake.payments", since="2025-03-02Z", until="2025-03-04Z")) == [1, 2]
    assert scan("lake.payments").schema.names == ["card", "amount", "paid_at"]
    assert values(scan("lake.payments", ["__offset"]), "__offset") == [None] * 4
    with pytest.raises(NotFound, match="Did you mean payments"):
        scan("payment")
    with pytest.raises(NotFound, match="no column 'amont'"):
        scan("payments", "amont")
    with pytest.raises(BadInput, match="only to training sets"):
        scan("payments", split="train")


def test_a_scan_keeps_its_snapshot(store, tmp_path):
    """Added columns are null in older rows."""
    pinned, before = scan("payments"), datetime.now(UTC).isoformat()
    path = tmp_path / "definitions.py"
    path.write_text(path.read_text().replace("schema={", 'schema={"cart.tax": int, '))
    store.apply(path)
    assert values(scan("payments"), "cart.tax") == [None] * 3
    store.ingest("payments", [ROWS[0] | {"card": "d", "cart.tax": 7}])
    assert values(scan("payments"), "cart.tax") == [7, None, None, None]
    assert values(pinned) == values(scan("payments", as_of=before)) == [0, 1, 3]
    assert values(scan("payments", as_of="2020-01-01")) == []


def test_training_sets_and_erasure(store, tondo):
    """An earlier scan neither returns erased rows nor silently loses others."""
    splits = {"test": ("2025-03-03Z", None)}
    id = store.create_training_set(ROWS, "fraud", time="paid_at", splits=splits)["id"]
    assert values(scan(id, "amount", "test")) == [2, 3]
    assert values(scan(id[:8], split="test", until="2025-03-04Z")) == [2]
    earlier_scans = scan(id), scan("payments")
    assert tondo("features", "erase", "card", "--key", "card=a", "--yes").code == 0
    for earlier in earlier_scans:
        with pytest.raises(NotFound, match="Create the dataset again"):
            values(earlier)
    assert values(scan(id)) == values(scan("payments")) == [1, 3]


def test_training_sets_keep_the_nanoseconds_of_their_spine(store):
    """Converting them would change the ids and types that released programs get."""
    times = pa.array([1_000], pa.timestamp("ns", "UTC"))
    spine = pa.Table.from_pylist(ROWS[:1]).append_column("seen", times)
    stored = store.create_set(spine, "fraud", time="paid_at").table()["seen"]
    assert stored.combine_chunks() == times


def test_members_find_only_the_data_of_their_project(tmp_path, tondo, monkeypatch):
    """Hidden and missing names get the same error."""
    teams = TwoProjects(tmp_path, tondo)
    monkeypatch.chdir(teams.folders["garden"])
    python_api.open().ingest("payments", ROWS)
    id = python_api.open().create_training_set(ROWS, "fraud", time="paid_at")["id"]
    shop, garden = (Identity("ann", {name: Role.VIEWER}) for name in ("shop", "garden"))
    assert find_table(teams.platform, garden, "payments").name == "garden.payments"
    assert find_table(teams.platform, garden, "lake.payments") == "lake.garden.payments"
    assert find_table(teams.platform, garden, id).id == id
    errors = set()
    for name in ("garden/payments", "garden.payments", "lake.garden.payments", id, "missing"):
        with pytest.raises(NotFound) as error:
            find_table(teams.platform, shop, name)
        errors.add(str(error.value).replace(name, ""))
    assert len(errors) == 1


def test_a_remote_client_is_told_to_submit_a_job():
    """It sends no request."""
    with pytest.raises(Usage, match="ray job submit"):
        python_api.connect("https://tondo.invalid").dataset("payments")
