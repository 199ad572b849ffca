"""What an erasure does to other entities' duplicates, to backups, and to its own proof."""

import errno
import json
import shutil

import pytest

from tondo import open as open_store
from tondo.app.cluster.backup.service.erased import undone_erasures
from tondo.app.governance.erasure.service import erasing
from tondo.features.offline.iceberg import erasure

DEFINITIONS = """
import tondo.features as f

customer = f.Entity("customer", key="customer")
orders = f.Source("orders", table="lake.orders", stream="orders", event_time="t", event_id="id",
                  schema={"id": int, "customer": str, "t": "time"})
buying = f.FeatureView("buying", entity=customer, source=orders, features={"n": f.count()})
"""
SHARED_ID = "id,customer,t\n1,a,2025-01-01T00:00:00Z\n1,b,2025-01-02T00:00:00Z\n"


@pytest.fixture
def store(tondo_home, tmp_path):
    project, store = tmp_path / "shop", open_store()
    project.mkdir()
    (project / "definitions.py").write_text(DEFINITIONS)
    store.apply(project)
    rows = [{"id": 7 + n, "customer": c, "t": "2025-01-01T00:00:00Z"} for n, c in enumerate("xyz")]
    store.ingest("orders", rows)
    return store


def erase(tondo, *options):
    return json.loads(tondo("features", "erase", "customer", *options, "--yes", "-o", "json").out)


@pytest.mark.sampled
@pytest.mark.parametrize("is_streamed", [False, True])
def test_a_former_duplicate_counts_online_if_it_is_in_the_lake(tondo, store, tmp_path, is_streamed):
    """A stream has already rejected it, whereas a load keeps both rows."""
    (path := tmp_path / "orders.csv").write_text(SHARED_ID)
    if not is_streamed:
        store.ingest("orders", path)
    store.materialize("buying")
    if is_streamed:
        assert tondo("features", "ingest", "orders", str(path), "--stream").code == 0
    assert store.get("buying:*", {"customer": "b"})["values"] == {"buying__n": 0}
    assert erase(tondo, "--key", "customer=a")["rebuiltViews"] == ["buying"]
    assert store.get("buying:*", {"customer": "b"})["values"] == {"buying__n": int(not is_streamed)}


def test_unknown_keys_are_counted_and_unique_ids_need_no_rebuild(tondo, store, tmp_path):
    store.materialize("buying")
    (path := tmp_path / "keys.csv").write_text("customer\nx\nY\nw\n")
    proof = erase(tondo, "--keys", str(path))
    assert (proof["keysWithoutRows"], proof["rebuiltViews"]) == (2, [])


def test_the_proof_waits_for_the_backups(tondo, store, monkeypatch):
    def fail(*arguments):
        raise OSError("disk full")

    monkeypatch.setattr(erasing, "erase_in_backups", fail)
    assert tondo("features", "erase", "customer", "--key", "customer=x", "--yes").code
    (proof,) = json.loads(tondo("features", "erasures", "-o", "json").out)
    assert proof["state"] == "begun"


def test_a_full_disk_does_not_claim_that_nothing_has_changed(tondo, store, monkeypatch):
    def fail(*arguments, **options):
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(erasure, "write_manifest_list", fail)
        error = tondo("features", "erase", "customer", "--key", "customer=x", "--yes").err
    assert "stays removed: no space left on the disk while writing lake.orders\n" in error
    assert erase(tondo, "--key", "customer=x")["complete"]


@pytest.mark.thorough
def test_a_backup_has_every_erasure_that_cleaned_it(tondo, store, tondo_home, tmp_path):
    assert tondo("backup", str(tmp_path / "backups")).code == 0
    (backup,) = (tmp_path / "backups").glob("2*")
    erase(tondo, "--key", "customer=x")
    older_copy = shutil.copytree(backup, tmp_path / "copy")
    second = erase(tondo, "--key", "customer=y")["erasure"]
    assert erase(tondo, "--key", "customer=y")["nothingToDo"]
    assert [*undone_erasures(tondo_home / "erasures", tmp_path, backup)] == []
    assert [*undone_erasures(tondo_home / "erasures", tmp_path, older_copy)] == [second]


def test_a_repeated_erasure_keeps_its_earlier_findings(tondo, store, tondo_home):
    (leftover := tondo_home / "before-2025").mkdir()
    first, _ = (erase(tondo, "--key", "customer=x") for _ in range(2))
    leftover.rmdir()
    last = erase(tondo, "--key", "customer=x")
    assert (first["state"], last["state"], last["erasure"]) == (
        "incomplete",
        "done",
        first["erasure"],
    )
    assert [attempt["rows"] for attempt in last["earlierAttempts"]] == [first["rows"]] == [1]
