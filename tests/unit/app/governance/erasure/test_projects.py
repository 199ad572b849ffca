"""An erasure spares other entities with the same key, and reaches all that uses its own."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pytest

from tests.conftest import ROOT, Tondo
from tests.support.app.direct_erasure import erase, parse_subject
from tests.support.app.erasure_teams import (
    SCHEMA,
    Team,
    apply,
    delete,
    digests,
    ingest,
    source,
    use_model,
    view,
)
from tests.support.app.erasure_world import KEY, NOON, held
from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.resources import make
from tondo.app.errors import Conflict
from tondo.app.governance.erasure import routes as erasure_routes
from tondo.app.governance.erasure.routes import erasures
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.monitoring.alerts.service.alert_store import AlertStore
from tondo.features import Entity, FeatureService
from tondo.features.offline.lake import TableSpec
from tondo.features.online.materialize import materialize

ANN, BOB = Team("ann"), Team("bob")
ERASE = ("features", "erase", "ann_card", "--key", f"card={KEY}", "--yes")
JSON = ("-o", "json")


@pytest.fixture
def platform(tondo_home: Path) -> Platform:
    """An empty installation."""
    return open_platform(None)


def cards(platform: Platform, table: str) -> list[str]:
    """The cards in a table."""
    return list(platform.lake().scan(table)["card"].to_pylist())


def with_ann(platform: Platform, folder: Path) -> None:
    """Applies ann's entity and view, and loads her table."""
    apply(platform, "ann", ANN.entity, ANN.view.source, ANN.view)
    ingest(ANN.view.source, folder)


@pytest.mark.thorough
@pytest.mark.parametrize("project", ["ann", "bob"], ids=["same project", "other project"])
def test_another_entity_with_the_same_key_keeps_every_byte(
    platform: Platform, tondo: Tondo, tmp_path: Path, project: str
) -> None:
    """Its files are unchanged, also in backups, and are not reported as left."""
    ANN.fill(platform, "ann", tmp_path)
    bobs_set, home = BOB.fill(platform, project, tmp_path).name, platform.home.root
    # In another process, because LMDB's files cannot be opened twice in this one.
    code = "from tondo.app.cli import run; exit(run(['backup', 'backups']))"
    backup = [sys.executable, "-c", code]
    subprocess.run(backup, cwd=tmp_path, env={**os.environ, "PYTHONPATH": str(ROOT)}, check=True)

    def is_bobs(name: str) -> bool:
        is_torn = project == "ann" and name.endswith(".torn")  # nothing will ever read it
        return ("bob_" in name or bobs_set in name) and not is_torn

    before = {name: digest for name, digest in digests(home).items() if is_bobs(name)}
    with_key = [name for name in held(home, KEY) if is_bobs(name)]
    in_backup = len([name for name in held(tmp_path / "backups", KEY) if is_bobs(name)])
    assert {Path(name).parts[0] for name in with_key} >= {
        *("lake", "online", "log", "stream", "snapshots", "training-sets", "runs", "steps")
    }
    assert "statistics/bob_tapping.json" in before
    ran = tondo(*ERASE, *JSON)
    assert (ran.code, ran.data["left"], ran.data["projects"]) == (0, [], ["ann"]), ran.err
    assert "affects project ann" in ran.err
    assert {name: digest for name, digest in digests(home).items() if is_bobs(name)} == before
    assert held(home, KEY) == with_key
    assert json.loads((home / "statistics/ann_tapping.json").read_text())["rows"] == 12
    (row,) = ran.data["backups"]
    assert (row["rows"] > 0, row["left"]) == (True, "")
    assert [is_bobs(name) for name in held(tmp_path / "backups", KEY)] == [True] * in_backup
    assert AlertStore(platform.home.alerts).read(platform.clock.now())[0] == []


@pytest.fixture
def shared(platform: Platform, tmp_path: Path) -> Platform:
    """Bob has a model on ann's features under another key column, and a source of labels."""
    with_ann(platform, tmp_path)
    labels = source("labels", {"buyer": str, "at": "time"})
    service = FeatureService("risk", [ANN.view.as_("buyer", key={"card": "buyer"})])
    apply(platform, "bob", labels, service, make("ModelFamily", "risk", {"service": "risk"}))
    path = tmp_path / "labels.csv"
    path.write_text(f"buyer,at\n{KEY},2013-11-01T11:00:00Z\nc1,2013-11-01T11:00:00Z\n")
    use_model(platform, "risk", "risk", "buyer")
    return platform


@pytest.mark.thorough
def test_erasing_across_projects_is_an_explicit_choice(
    shared: Platform, tondo: Tondo, tmp_path: Path
) -> None:
    """Nothing changes without it. The hint erases everywhere, and both projects are notified."""
    home = shared.home.root
    assert tondo("features", "ingest", "labels", tmp_path / "labels.csv").code == 0
    before, library = digests(home), shared.library()
    planned = tondo(*ERASE, "--dry-run", *JSON).data
    assert (planned["projects"], planned["acrossProjects"]) == (["ann", "bob"], True)
    assert planned["tables"] == ["lake.ann_taps", "lake.labels"]
    (log,) = planned["predictionLogs"]
    assert log.startswith("lake.predictions_risk")
    with pytest.raises(Conflict, match="projects ann, bob"):
        erase(shared, library, parse_subject(library, "ann_card", {"card": KEY}), lambda *_: None)
    refused = tondo(*ERASE)
    assert (refused.code, "projects ann, bob" in refused.err) == (1, True)
    changed = {name for name, _ in digests(home).items() ^ before.items()}
    assert changed == {str(shared.home.changes.relative_to(home)), "run/audit/refusals.json"}
    hint = shlex.split(refused.err.partition("Run: tondo ")[2])
    for _ in range(2):
        assert tondo(*hint).code == 0
    assert held(home, KEY) == []
    assert shared.lake().scan("lake.labels")["buyer"].to_pylist() == ["c1"]
    assert shared.lake().scan(log).num_rows == 1
    alerts, _ = AlertStore(shared.home.alerts).read(shared.clock.now())
    assert sorted(alert.resource for alert in alerts) == ["Project/ann", "Project/bob"]
    for project, listed in (("ann", [["ann"]]), ("bob", [["bob"]]), ("carl", [])):
        member = Identity("key:member", {project: Role.VIEWER})
        proofs = erasure_routes.erasures(shared, member)
        assert [proof["projects"] for proof in proofs] == listed
        assert all(p["rows"] == sum(place["rows"] for place in p["places"]) for p in proofs)
    for alert in alerts:
        history = tondo(*shlex.split(alert.hint.removeprefix("Run: tondo "))).out
        assert history.count("of one ann_card") == 1
    (proof,) = erasures(shared, Identity("ann", {"ann": Role.OWNER}))
    assert "lake.ann_taps" in str(proof)
    assert not any(name in str(proof) for name in ("bob", "labels", "risk"))


def test_the_alerts_are_queued_for_the_receivers(
    shared: Platform, tondo: Tondo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also if the erasure is interrupted. The command itself sends nothing."""

    def fail(*_: object) -> None:
        raise OSError("interrupted")

    monkeypatch.setenv("TONDO_ALERTS_RECEIVERS_FILE", str(tmp_path / "receivers.yaml"))
    monkeypatch.setattr("tondo.app.governance.erasure.service.locations.spool", fail)
    assert tondo(*ERASE, "--across-projects").code == 1
    assert len(AlertStore(shared.home.alerts).list_due(shared.clock.now())) == 2


def test_a_name_that_only_another_project_has_is_not_erased_by_accident(
    platform: Platform, tondo: Tondo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In bob's folder, the name means ann's entity."""
    with_ann(platform, tmp_path)
    apply(platform, "bob", BOB.entity)
    monkeypatch.setenv("TONDO_PROJECT", "bob")
    assert (tondo(*ERASE).code, KEY in cards(platform, "lake.ann_taps")) == (1, True)


def test_a_view_of_another_project_on_the_same_column_loses_the_key(
    platform: Platform, tondo: Tondo, tmp_path: Path
) -> None:
    """The other tables of its entity stay, and the result names that entity."""
    with_ann(platform, tmp_path)
    borrowed = view("borrowed", BOB.entity, ANN.view.source)
    apply(platform, "bob", BOB.entity, BOB.view.source, BOB.view, borrowed)
    ingest(BOB.view.source, tmp_path)
    for each in (borrowed, BOB.view):
        materialize(each, platform.lake(), platform.online(), NOON, now=platform.clock.now())
    ran = tondo(*ERASE, "--across-projects", *JSON)
    assert (ran.code, ran.data["related"]) == (0, ["bob_card"])
    assert {name.partition("@")[0] for name in held(platform.home.online, KEY)} == {"bob_tapping"}
    assert KEY in cards(platform, "lake.bob_taps")


@pytest.mark.thorough
def test_deleted_definitions_are_followed(platform: Platform, tondo: Tondo, tmp_path: Path) -> None:
    """Ann's deleted stream and view lose the key; bob's deleted ones keep it."""
    bobs_set = BOB.fill(platform, "bob", tmp_path).name
    ANN.fill(platform, "ann", tmp_path)
    for team in (ANN, BOB):
        delete(
            platform, FeatureService(f"{team.name}_svc", [team.view]), team.view, team.view.source
        )
    delete(platform, BOB.entity)
    bobs = [name for name in held(platform.home.root, KEY) if "bob_" in name or bobs_set in name]
    ran = tondo(*ERASE, *JSON)
    assert (ran.code, held(platform.home.root, KEY)) == (0, bobs), ran.out


def test_the_log_of_a_deleted_stream_on_another_server_is_reported(
    platform: Platform, tondo: Tondo, tmp_path: Path
) -> None:
    """It does not stop the erasure of the rest."""
    with_ann(platform, tmp_path)
    delete(platform, ANN.view, ANN.view.source)
    folder = platform.home.log / "ann_taps"
    folder.mkdir(parents=True)
    (folder / "kept-by").write_text("redis, ann_taps")
    ran = tondo(*ERASE, *JSON)
    assert (ran.code, KEY in cards(platform, "lake.ann_taps")) == (1, False)
    assert ["has its events in another log" in left for left in ran.data["left"]] == [True]


def test_an_earlier_key_column_of_another_type_is_erased(
    platform: Platform, tondo: Tondo, tmp_path: Path
) -> None:
    """The entity's key was a number in ``shop`` and is a text in ``card`` now."""
    former = Entity(ANN.entity.name, key="shop", type=int)
    old = view("old", former, source("old"))
    apply(platform, "ann", former, old.source, old)
    ingest(old.source, tmp_path)
    materialize(old, platform.lake(), platform.online(), NOON, now=platform.clock.now())
    delete(platform, old)
    apply(platform, "ann", ANN.entity)
    ran = tondo("features", "erase", "ann_card", "--key", "card=1", "--yes", *JSON)
    erased = {place["kind"]: place["rows"] for place in ran.data["places"]}
    assert erased == {"online": 1, "lake table": 4}
    assert set(platform.lake().scan("lake.old")["shop"].to_pylist()) == {0}


@pytest.mark.sampled
@pytest.mark.parametrize(("choice", "is_kept"), [("--include", False), ("--exclude", True)])
def test_undecided_places_are_named_until_the_operator_decides(
    platform: Platform, tondo: Tondo, tmp_path: Path, choice: str, is_kept: bool
) -> None:
    """Those are an unread source with two entities to choose from, and a table of no project."""
    with_ann(platform, tmp_path)
    unread = source("unread")
    apply(platform, "ann", BOB.entity, unread)
    apply(platform, "carl", replace(unread, name="other", table="lake.other", schema=SCHEMA))
    ingest(unread, tmp_path)
    rows = pa.table({"card": [KEY]})
    platform.lake().create(TableSpec("lake.stray", rows.schema))
    platform.lake().append("lake.stray", rows)
    ran, names = tondo(*ERASE, *JSON), ["lake.stray", "lake.unread"]
    assert (ran.code, ran.data["undecided"]) == (1, names)
    assert [KEY in cards(platform, name) for name in ("lake.ann_taps", *names)] == [0, 1, 1]
    for wrong in ("lake.other", "lake.ann_taps", "lake.unknown"):
        assert tondo(*ERASE, choice, wrong).code == 2
    assert tondo(*ERASE, choice, names[0], choice, names[1]).code == 0
    assert [KEY in cards(platform, name) for name in names] == [is_kept] * 2
