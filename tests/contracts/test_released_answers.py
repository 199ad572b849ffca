"""Homes of format 2 and later open with the current code, and give the answers of their release.

Each home is unpacked in a new place, where the recorded steps run once: first those that read what
was stored, then those that continue to work in it. See tests/released/README.md.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import Any

import pytest

from tests.released.answers import common_part, differences, shape_of
from tests.support.app.released_home import RELEASED, unpacked

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.timeout(900),
    pytest.mark.xdist_group("released answers"),
]

ROOT = RELEASED.parents[1]
SINGLE_THREADED = {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}
"""The tables are tiny, so more threads would only spin."""
REPLAY = """
import pathlib, runpy, types
from tondo.features.online.loading import incremental
release = pathlib.Path("../release")
incremental.metadata = types.SimpleNamespace(version=lambda name: release.read_text())
runpy.run_module("tests.released.replay", run_name="__main__")
"""
"""Refreshes see the releases' version. Another one would load in full, and read no stored layer."""
RELEASES = {2: "0.2.0", 3: "0.2.0", 4: "0.2.0", 5: "1.0.0.post20270104223451+3165.g8c11a89f"}
VERSIONS = tuple(RELEASES)
STEPS = {
    version: json.loads((RELEASED / f"home-v{version}.json").read_text())["steps"]
    for version in VERSIONS
}
ACCEPTED_CHANGES = {
    2: {
        # The token estimate of the echo provider has changed.
        "gateway POST /v1/chat": (
            "answer.usage.prompt_tokens was",
            "answer.usage.total_tokens was",
        ),
        # The gateway audits one more of the replayed requests.
        "tondo llm audit": ("answer[1].records was 5, and is 6",),
        # A package can be rebuilt byte for byte only by the version of Tondo that built it.
        "tondo models rebuild": ("status 1: Error: shop.returned:2 has the digest",),
        # New versions had no actor. They now have the one who started their run.
        "tondo audit": tuple(f"answer[{n}].actor was '', and is 'root'" for n in (21, 24, 27)),
    },
    3: {
        "tondo audit": (
            *(f"answer[{n}].actor was '', and is 'root'" for n in (41, 44, 47, 50)),
            # With a relative path, a later erasure could not find the backup.
            "answer[90].what was '../backup', and is 'PROJECT/../backup'",
        ),
    },
    4: {
        # Cached steps are reused only by the same code and libraries.
        "tondo train cafe.tea": ("answer.cached[] was", "answer.result.cached[] was"),
    },
    5: {
        # A model without a policy had no guardrails.
        "tondo llm routes": tuple(f"answer[{n}].policy was '', and is 'default'" for n in (0, 1)),
        # Cached steps are reused only by the same code and libraries.
        "tondo train cafe.tea": ("answer.cached[] was", "answer.result.cached[] was"),
    },
}
"""Differences that lose neither a key nor stored data, by format and start of the step."""
ACCEPTED_IN_ALL = {
    # Among several projects, a new key must name one, or ask for all of them.
    "api POST /keys": ("status 400:",),
    "api DELETE /keys/temporary": ("status 404:",),
}
FINDINGS_AS_TEXT = (".remarks is missing", ".warnings is missing", ".trainingRemarks is missing")
"""Results have only ``findings``; test_released_findings.py checks that no stored text is lost."""
STORED_GUESTS = [
    ({"espresso": 18, "latte": 2}, 1_140, 44),
    ({"latte": 18, "tea": 4}, 6_400, 84),
    ({"espresso": 2, "latte": 2, "tea": 18}, 5_160, 66),
    ({"espresso": 18, "latte": 2}, 1_140, 44),
]
"""The cups, milliliters and spending of four guests; see tests/released/cafe_project.py."""
Outcomes = dict[int, list[dict[str, Any]]]


@pytest.fixture(scope="module")
def outcomes(tmp_path_factory: pytest.TempPathFactory) -> Outcomes:
    """The outcome of each step, by format. The steps change the clock, so they get a process."""
    files = {n: tmp_path_factory.mktemp("another place") / "answers.json" for n in VERSIONS}
    paths = []
    for version, file in files.items():
        paths += [unpacked(file.parent, version), RELEASED / f"home-v{version}.json", file]
        file.with_name("release").write_text(RELEASES[version])
    process = subprocess.run(
        [sys.executable, "-c", REPLAY, *map(str, paths)],
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(ROOT), **SINGLE_THREADED},
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == 0, process.stderr
    return {version: json.loads(file.read_text()) for version, file in files.items()}


def answers(outcomes: Outcomes, version: int, prefix: str) -> list[Any]:
    """The answers to the steps that start with a text."""
    pairs = zip(STEPS[version], outcomes[version], strict=True)
    return [outcome["answer"] for step, outcome in pairs if step["step"].startswith(prefix)]


def last_answer(outcomes: Outcomes, version: int, prefix: str) -> Any:
    """The answer to the last step that starts with a text."""
    return answers(outcomes, version, prefix)[-1]


@pytest.mark.parametrize("version", VERSIONS)
def test_every_step_answers_as_in_the_release(outcomes: Outcomes, version: int) -> None:
    """Commands, Python methods and routes keep their JSON keys, and stored values are equal."""
    problems = []
    for recorded, outcome in zip(STEPS[version], outcomes[version], strict=True):
        step, answer = recorded["step"], outcome["answer"]
        if any(differences(recorded["status"], outcome["status"])):
            changes = [f"status {outcome['status']}: {outcome['log'] or answer}"]
        else:
            if step == "tondo audit -o json":  # later releases audit more of the earlier steps
                answer = answer[: len(recorded["answer"])]
            changes = list(differences(recorded["answer"], answer))
        changes = [change for change in changes if not change.endswith(FINDINGS_AS_TEXT)]
        if step.startswith("tondo models rebuild"):  # the digest depends on Python and XGBoost
            changes = [each for each in changes if "are the same up to rounding" not in each]
        for start, accepted in (ACCEPTED_IN_ALL | ACCEPTED_CHANGES.get(version, {})).items():
            if step.startswith(start):
                changes = [change for change in changes if not change.startswith(accepted)]
        problems += [f"{step}: {change}" for change in changes]
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize("version", VERSIONS)
def test_training_continues_the_version_numbers(outcomes: Outcomes, version: int) -> None:
    """The home has two versions of this model."""
    assert last_answer(outcomes, version, "tondo train shop.returned")["version"] == 3


@pytest.mark.parametrize(("version", "start"), [(3, 6), (4, 5), (5, 5)])
def test_a_kafka_topic_resumes_at_the_stored_offset(
    outcomes: Outcomes, version: int, start: int
) -> None:
    """The release had read six messages; of ten, only the last four are copied and counted.

    Format 4 has a checksum of the last message, which is read again to verify the position.
    """
    assert last_answer(outcomes, version, "topic visits") == {"startedAt": start, "copied": 4}
    assert last_answer(outcomes, version, "tondo features get visiting")["values"] == {
        "visiting__visits": 10
    }


def guest_features(answer: Any) -> list[tuple[Any, ...]]:
    """Each guest's map, sum of a Python function, and sum over the derived table."""
    names = ("drinking__by_drink", "drinking__volume", "paying__total")
    return [tuple(row[name]["value"] for name in names) for row in answer["provenance"]]


@pytest.mark.parametrize("reader", ["service POST /v1/models/tea", "follower", "load ../cafe/tea"])
def test_each_copy_of_the_features_has_the_stored_values(outcomes: Outcomes, reader: str) -> None:
    """The first three guests are each in another layer of the online version."""
    answer = answers(outcomes, 4, reader)[0]
    assert guest_features(answer) == STORED_GUESTS
    assert answer["predictions"] == pytest.approx([0.3484386, 0.1720876, 0.1720876, 0.3484386])


@pytest.mark.parametrize("reader", ["service POST /v1/models/tea", "follower"])
def test_a_new_bill_is_added_to_the_stored_values(outcomes: Outcomes, reader: str) -> None:
    """The last guest has two cups of tea, and the other guests are unchanged."""
    updated = ({"espresso": 18, "latte": 2, "tea": 2}, 1_640, 50)
    assert guest_features(last_answer(outcomes, 4, reader)) == [*STORED_GUESTS[:3], updated]


def test_a_materialization_builds_on_the_stored_layers(outcomes: Outcomes) -> None:
    """It computes one guest, merges the two small layers, and shares the large one."""
    assert last_answer(outcomes, 4, "tondo features materialize drinking")["updatedKeys"] == 1
    assert answers(outcomes, 4, "layers drinking") == [[1, 1, 1_540], [3, 1_540]]


def test_a_derived_table_continues_incrementally(outcomes: Outcomes) -> None:
    """It is up to date until its input gets the rows of one more bill."""
    runs = [(run["mode"], run["rows"]) for run in answers(outcomes, 4, "tondo features derive")]
    assert runs == [("unchanged", 1_902), ("incremental", 1_903)]


def test_a_model_with_a_label_is_retrained_and_compared(outcomes: Outcomes) -> None:
    """The rows are the same, so the stored champion has the same score as the new version."""
    run = last_answer(outcomes, 4, "tondo train cafe.tea")
    assert run["version"] == 2
    assert [run["value"], run["champion"]["auc"]] == pytest.approx([0.9846] * 2, abs=1e-3)


def test_a_follower_keeps_its_identity_and_delivers_its_stored_log(outcomes: Outcomes) -> None:
    """The release had left the request ``kiosk-0`` in the follower's folder."""
    (follower,) = last_answer(outcomes, 4, "tondo followers list")
    assert (follower["name"], follower["unsentBytes"], follower["problems"]) == ("kiosk", 0, [])
    assert last_answer(outcomes, 4, "api GET /record?request=kiosk-0")["model"] == "cafe.tea:1"


def test_stored_exports_are_imported_as_the_same_versions(outcomes: Outcomes) -> None:
    """The files have the formats 1 and 2."""
    for family in ("shop.returned", "cafe.tea"):
        answer = last_answer(outcomes, 4, f"tondo models import {family} ../cafe/")
        assert answer["version"] == f"{family}:1"


def test_an_erased_key_stays_hidden_in_external_tables(outcomes: Outcomes) -> None:
    """The release had erased ``r7``, whose fines and fares are still in the external tables."""
    kept, erased = last_answer(outcomes, 5, "cat accounts.csv")
    assert (kept["rider"], kept["fined__total"], kept["charged__total"]) == ("r1", 60, 106)
    assert (erased["rider"], erased["fined__total"], erased["charged__total"]) == ("r7", "", "")


def test_a_hybrid_source_adds_new_events_to_its_table_and_stream(outcomes: Outcomes) -> None:
    """The table has fares of 6, the stored stream one of 100, and the new event is one of 1,000."""
    answer = last_answer(outcomes, 5, "tondo features get charged")
    assert answer["values"] == {"charged__total": 1_106}


def test_stored_code_with_short_import_names_is_served(outcomes: Outcomes) -> None:
    """The class computes its scale of 300 minutes with ``features``; the rider has 310."""
    answer = last_answer(outcomes, 5, "service POST /v1/models/long")
    assert answer["predictions"] == pytest.approx([310 / 610])


@pytest.mark.parametrize(
    ("answer", "problems"),
    [
        ({"rows": [{"id": 7, "new": 1}, {"id": 8, "note": "b"}], "more": 1}, []),
        ({"rows": [{"id": 7}]}, ["answer.rows[].note is missing"]),
        ({"rows": [{"id": "7", "note": "b"}]}, ["answer.rows[].id was <number>, and is ['7']"]),
        ({"rows": []}, ["answer.rows[].id is missing", "answer.rows[].note is missing"]),
        ({"rows": {}}, ["answer.rows is no longer a list"]),
        ({}, ["answer.rows is missing"]),
    ],
)
def test_lost_keys_and_changed_types_are_reported(answer: Any, problems: list[str]) -> None:
    """New keys and other values are allowed."""
    shape = shape_of([{"rows": [{"id": 1}, {"id": 2, "note": "a"}]}])
    assert list(differences(shape, answer)) == problems


def test_only_stable_values_are_pinned() -> None:
    """Neither values that differ between runs nor the wording of messages are."""
    first = {"rows": 3, "age": 1.5, "message": "all is well", "reason": "my own words"}
    expected = common_part(first, {**first, "age": 2.5}, "my own words")
    assert list(differences(expected, {**first, "age": 9, "message": "OK"})) == []
    assert len(list(differences(expected, {**first, "rows": 4, "reason": "other"}))) == 2
