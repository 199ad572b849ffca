"""A candidate is tried before anything depends on it: bytes, predictions, features."""

from __future__ import annotations

import shutil
from dataclasses import fields
from pathlib import Path
from typing import Any

import numpy as np
import orjson
import pytest
import xgboost

from tests.conftest import ROOT
from tests.support.training.hostile_models import CHANGES, as_ubjson
from tests.support.training.learnable_flights import flights_library
from tests.support.training.made_packages import FAMILY, Stored, store
from tests.support.training.refits import spoiled_refit
from tondo.app.catalog.deployment_status import ValidationVerdict, VersionCandidate
from tondo.app.errors import DamagedData, Unavailable
from tondo.app.serving.deployments.service.validation import PackageValidator
from tondo.features import FeatureService, FeatureView, Library, col, hours, mean
from tondo.features.findings import Finding
from tondo.training.artifacts import LocalArtifacts
from tondo.training.canvas import Gates
from tondo.training.definition.naive_rules import NaiveRules
from tondo.training.gates.constant import ConstantCheck
from tondo.training.gates.naive import NaiveCheck
from tondo.training.gates.objections import Objections
from tondo.training.gates.promotion import Hold, decide
from tondo.training.package.answer import Answer


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> Stored:
    """A store with a package that reads request fields alone."""
    return store(tmp_path_factory.mktemp("request"))


@pytest.fixture(scope="module")
def with_view(tmp_path_factory: pytest.TempPathFactory) -> Stored:
    """A store with a package that reads a feature view."""
    return store(tmp_path_factory.mktemp("view"), "late", "carrier_delay__mean_3h")


def verdict(root: Path, digest: str, library: Library, family: str = FAMILY) -> ValidationVerdict:
    """What is found about a candidate."""
    validate = PackageValidator(LocalArtifacts(root), lambda: library)
    return validate(family, VersionCandidate(1, digest))


def test_a_whole_package_of_known_features_passes(stored: Stored) -> None:
    """Nothing is wrong with what was just made."""
    assert verdict(*stored, flights_library()) == ValidationVerdict()


def test_a_package_of_another_family_is_refused(stored: Stored) -> None:
    """A version must answer for the family that it was made for."""
    found = verdict(*stored, flights_library(), "shop.fraud")
    assert FAMILY in found.refused
    assert not found.again


def test_one_flipped_byte_is_refused_for_good(stored: Stored, tmp_path: Path) -> None:
    """Wrong bytes stay wrong: the verdict is final and has a reason."""
    root, digest = stored
    shutil.copytree(root, tmp_path / "store")
    place = LocalArtifacts(tmp_path / "store").path(digest)
    file = max((p for p in place.rglob("*") if p.is_file()), key=lambda p: p.stat().st_size)
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.chmod(0o644)
    file.write_bytes(content)
    found = verdict(tmp_path / "store", digest, flights_library())
    assert found.refused
    assert not found.again


def test_a_package_that_is_not_there_is_refused(stored: Stored) -> None:
    """A digest without bytes never reaches a replica."""
    assert "not found in" in verdict(stored[0], "f" * 64, flights_library()).refused


def test_a_view_that_is_not_applied_is_named(with_view: Stored) -> None:
    """Without its features a model cannot answer; the hint says how to apply them."""
    assert verdict(*with_view, flights_library()) == ValidationVerdict()
    found = verdict(*with_view, Library())
    assert "carrier_delay is not applied" in found.refused
    assert "tondo apply" in found.hint


def test_a_view_that_means_something_else_is_named(with_view: Stored) -> None:
    """A model is not served with features that it did not learn from."""
    old = flights_library().view("carrier_delay")
    features = {**old.features, "mean_3h": mean(col("arr_delay")).over(hours(4))}
    changed = FeatureView("carrier_delay", entity=old.entity, source=old.source, features=features)
    found = verdict(*with_view, Library.from_definitions([FeatureService("late", [changed])]))
    assert "the definition of feature view carrier_delay has changed" in found.refused
    assert old.fingerprint in found.refused


def test_a_meaning_that_is_kept_will_do(with_view: Stored) -> None:
    """A model that has learned what a view meant before is served, once that is online."""
    old = flights_library().view("carrier_delay")
    more = {**old.features, "mean_4h": mean(col("arr_delay")).over(hours(4))}
    now = FeatureView("carrier_delay", entity=old.entity, source=old.source, features=more)
    library = Library.from_definitions([FeatureService("late", [now])], earlier=[old])
    assert verdict(*with_view, library) == ValidationVerdict()
    store = LocalArtifacts(with_view[0])
    validate = PackageValidator(store, lambda: library, is_online=lambda view: view != old)
    found = validate(FAMILY, VersionCandidate(1, with_view[1]))
    assert "which is no longer online" in found.refused
    assert f"tondo features materialize carrier_delay@{old.fingerprint}" in found.hint
    assert found.again


def test_features_that_are_not_online_are_named(with_view: Stored) -> None:
    """The package is tried only once while its features are waited for."""
    online: list[str] = []
    store = LocalArtifacts(with_view[0])
    validate = PackageValidator(store, flights_library, is_online=lambda view: view.name in online)
    command = "Run: tondo features materialize carrier_delay"
    assert validate(FAMILY, VersionCandidate(1, with_view[1])) == ValidationVerdict(hint=command)
    store.path = None  # it would be asked for the package again
    online.append("carrier_delay")
    assert validate(FAMILY, VersionCandidate(1, with_view[1])) == ValidationVerdict()


def test_the_documented_checks_are_made(with_view: Stored, tmp_path: Path) -> None:
    """Each row of the table is a check that fails as it says."""
    page = (ROOT / "docs/reference/registry.md").read_text()
    _, _, rest = page.partition("## What a version must pass")
    lines = [line for line in rest.partition("\n\n`--promote`")[0].splitlines() if "|" in line]
    cells = [[cell.strip(" `") for cell in line.strip("|").split("|")] for line in lines[2:]]
    documented = {check: outcome for check, _, outcome in cells}
    good = {"auc": 0.8, "logloss": 0.5}
    bounds = Gates(min_primary=0.7, max_calibration_error=0.1)

    def held(numbers: dict[str, float], champion: dict[str, float] | None, *why: str) -> str:
        found = decide({"calibration_error": 0.0, **numbers}, champion, bounds, "auc", *why)
        return "is held" if isinstance(found, Hold) else "passes"

    def lost(auc: float, gates: Gates) -> str:
        found = decide({"auc": auc}, {"auc": 0.9}, gates, "auc", most_lost=0.2)
        return "is held" if isinstance(found, Hold) else "passes"

    def useless(check: ConstantCheck | NaiveCheck, gates: Gates) -> str:
        return "is held" if check.hold_reason(gates) else "passes"

    assert useless(ConstantCheck(doubt="chance"), Gates()) == "passes"
    assert lost(0.73, Gates(max_loss=1.0)) == "passes"

    def objected(proofs: list[Finding], project: Any = None) -> str:
        reason = Objections(project or {}).reason(proofs, [Finding("old-data", "It is old")])
        return "is held" if reason else "passes"

    assert objected([]) == "passes"

    def judged(library: Library, root: Path = with_view[0], **seen: Any) -> str:
        validate = PackageValidator(LocalArtifacts(root), lambda: library, **seen)
        found = validate(FAMILY, VersionCandidate(1, with_view[1]))
        return "is refused" if found.refused else "waits" if found.hint or found.unfamiliar else ""

    with pytest.raises(DamagedData):
        Answer("probability").check(np.array([0.5, 2.0]))
    assert held(good, good) == "passes"
    assert judged(flights_library()) == ""
    limited = decide(good, None, Gates(limits={"logloss": 0.4}), "auc", metrics=["logloss"])
    in_part = decide(good, good, Gates(), "auc", worse_part="a segment or an output is worse")
    refit_decision = spoiled_refit(tmp_path / "refit").decision
    assert documented == {
        "answers": "is not registered",
        "constant": useless(ConstantCheck(problem="no better"), Gates()),
        "significance": useless(ConstantCheck(doubt="chance"), Gates(significance=0.01)),
        "naive": useless(NaiveCheck(problem="worse"), Gates(naive=NaiveRules())),
        "min_primary": held({"auc": 0.6}, None),
        "max_loss": held(good, {"auc": 0.81}),
        "training.max_loss": lost(0.7, Gates(max_loss=1.0)),
        "max_calibration_error": held({**good, "calibration_error": 0.2}, None),
        "max_logloss_rise": held({**good, "logloss": 0.7}, good),
        "test": held({}, None),
        "champion": held(good, None, "a column is gone"),
        "refit": "is held" if isinstance(refit_decision, Hold) else "passes",
        "limits": "is held" if isinstance(limited, Hold) else "passes",
        "each_segment": "is held" if isinstance(in_part, Hold) else "passes",
        "each_output": "is held" if isinstance(in_part, Hold) else "passes",
        "callers": objected([Finding("request-change", "It needs a field")]),
        "leak": objected([Finding("label-leak", "It reads the label")]),
        "errors": objected([], {"findings": {"error": ["old-data"]}}),
        "package": judged(flights_library(), tmp_path),
        "meaning": judged(Library()),
        "online": judged(flights_library(), is_online=lambda view: False),
        "inputs": judged(flights_library(), unfamiliar=lambda package: "amount"),
    }
    assert {gate.name for gate in fields(Gates)} < documented.keys()


def test_a_store_that_is_away_is_asked_again(stored: Stored) -> None:
    """What may pass by itself is no verdict on the candidate."""

    def away() -> Library:
        raise Unavailable("the catalog is away")

    validate = PackageValidator(LocalArtifacts(stored[0]), away)
    found = validate(FAMILY, VersionCandidate(1, stored[1]))
    assert (found.refused, found.again) == ("the catalog is away", True)


def test_a_hostile_model_is_refused_before_any_replica(stored: Stored, tmp_path: Path) -> None:
    """A package whose digest is right and whose model would kill a replica is refused for good."""
    whole = LocalArtifacts(stored[0]).path(stored[1])
    copy = shutil.copytree(whole, tmp_path / "package")
    booster = xgboost.Booster(model_file=copy / "model.ubj")
    model = orjson.loads(booster.save_raw("json"))
    CHANGES["cycle"](model["learner"])
    (copy / "model.ubj").write_bytes(as_ubjson(model))
    store = LocalArtifacts(tmp_path / "store")
    found = verdict(tmp_path / "store", store.put(copy), flights_library())
    assert "the model's trees" in found.refused
    assert found.hint
    assert not found.again
