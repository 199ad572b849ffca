"""One entry is all that the platform needs to know about a store."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

import pytest

from tests.conftest import Tondo
from tests.support.app.erasure_fixtures import ERASE, defined
from tests.support.app.erasure_world import KEY, fill, values_of
from tondo.app.cluster.lifecycle.service.kubernetes.pod_settings import build_pod_settings
from tondo.app.errors import Conflict, SettingsError
from tondo.app.installation.compose import open_platform
from tondo.app.installation.settings import load_settings
from tondo.app.installation.store_owner import check_online_stores, claim_online_stores
from tondo.app.monitoring.diagnostics.service import doctor
from tondo.features.online.backends import ONLINE_STORES, OnlineBackend, OnlineSettings
from tondo.features.online.memory import MemoryStore
from tondo.features.online.placement import markers
from tondo.features.online.provenance import Version
from tondo.features.stream.backends import EVENT_LOGS, LogBackend, StreamSettings
from tondo.features.system.settings_types import EMBEDDED, Server

REMAINS = "the attic's boxes: emptied in spring"


class AtticStore(MemoryStore):
    """Stands for a server, which keeps erased data for a while."""

    def remains(self) -> tuple[str, ...]:
        return (REMAINS,)

    def has(self, text: str) -> bool:
        return any(text.encode() in key for cells in self._cells_by_part.values() for key in cells)


@pytest.fixture
def attic(monkeypatch: pytest.MonkeyPatch) -> AtticStore:
    """The default store. It borrows the settings of Redis, and connects to nothing."""
    store = AtticStore()
    entry = OnlineBackend(lambda *_: store, Server("json", "redis_url", "redis_prefix"))
    monkeypatch.setitem(ONLINE_STORES, "attic", entry)
    monkeypatch.setenv("TONDO_ONLINE_STORE", "attic")
    return store


@pytest.mark.thorough
def test_a_new_store_is_opened_backed_up_and_erased(
    attic: AtticStore, tondo: Tondo, tmp_path: Path
) -> None:
    fill(platform := defined(), tondo, tmp_path)
    others = values_of(platform, "c0", "c1")
    assert attic.has(KEY)
    assert not platform.home.online.exists()

    backup = tondo("backup", tmp_path / "backups")
    assert backup.code == 0
    assert "not included in the backup: online features (stored in attic)" in backup.err

    proof = tondo(*ERASE).data
    assert proof["complete"]
    assert REMAINS in proof["remains"]
    assert not attic.has(KEY)
    assert values_of(platform, "c0", "c1") == others


def test_the_doctor_checks_a_new_store(attic: AtticStore, monkeypatch: pytest.MonkeyPatch) -> None:
    (platform := open_platform()).home.make()
    assert [each.found for each in doctor._online_store(platform)] == ["writes to attic"]
    missed = {"east": (), "west": ("taps@1", f"taps@1{markers.RESERVATION_SUFFIX}")}
    entry = ONLINE_STORES["attic"]._replace(missed_writes=lambda *_: missed)
    monkeypatch.setitem(ONLINE_STORES, "attic", entry)
    assert [each.found for each in doctor._data_centres(platform)] == [
        "east is up to date",
        "west was down and missed writes to taps@1; reads are rerouted",
    ]


def test_requests_read_from_a_new_store(attic: AtticStore) -> None:
    attic.write_tail(version := Version("taps@1", 1, 0), [(b"key", b"cell")])
    attic.publish(version)
    (cells,) = open_platform().store_reads().read([("taps@1", b"key")], 1)
    assert cells.tail == b"cell"


def test_a_view_can_be_redirected_to_a_new_store(attic: AtticStore) -> None:
    markers.redirect(origin := MemoryStore(), "taps@1", markers.Destination("attic"))
    assert markers.read_copy(origin, "taps@1").redirect.store == "attic"


def test_a_new_store_belongs_to_one_installation(attic: AtticStore, tmp_path: Path) -> None:
    claim_online_stores(open_platform())
    with pytest.raises(Conflict, match="the attic online store") as caught:
        check_online_stores(open_platform(home=tmp_path / "other"))
    assert "its own online.redis_prefix. If it replaces the other, run: tondo" in caught.value.hint


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"STORE": "cellar"}, "Input should be 'embedded', 'redis', 'cassandra' or 'attic'"),
        ({"OTHER_STORES": "cellar"}, "use embedded, redis, cassandra or attic"),
        ({"STORE": "attic"}, "online.redis_url is redis://127.0.0.1:6379/0, which pods cannot"),
    ],
)
def test_settings_know_a_new_store(
    attic: AtticStore, variables: dict[str, str], message: str
) -> None:
    environ = {f"TONDO_ONLINE_{name}": value for name, value in variables.items()}
    with pytest.raises(SettingsError, match=message):
        build_pod_settings(load_settings(environ={**environ, "TONDO_STREAM_LOG": "kafka"}))


def test_stored_markers_keep_their_meaning() -> None:
    assert markers.store_names()[:3] == ["embedded", "redis", "cassandra"]


@pytest.mark.parametrize(
    ("entry_type", "entries", "settings"),
    [
        (OnlineBackend, ONLINE_STORES, OnlineSettings.model_fields),
        (LogBackend, EVENT_LOGS, StreamSettings.model_fields),
    ],
)
def test_every_entry_says_where_its_data_is(
    entry_type: type[OnlineBackend], entries: dict[str, OnlineBackend], settings: Collection[str]
) -> None:
    """A second store in the home would need its own folder, and a step in erasures of backups."""
    assert "server" not in entry_type._field_defaults
    assert [name for name, entry in entries.items() if entry.server is None] == [EMBEDDED]
    for server in filter(None, (entry.server for entry in entries.values())):
        assert {server.address, server.namespace} <= set(settings)
