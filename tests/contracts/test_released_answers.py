"""Homes of format 2 and later open with the current code, and give the answers of their release.

Each home is unpacked in a new place, where the recorded steps run once: first those that read what
was stored, then those that continue to work in it. See tests/released/README.md.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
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
VERSIONS = (2, 3)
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
}
"""Differences that lose neither a key nor stored data, by format and start of the step."""
Outcomes = dict[int, list[dict[str, Any]]]


def replay(version: int, folder: Path) -> list[dict[str, Any]]:
    """Unpacks a home and runs its steps with the current code."""
    answers = folder / "answers.json"
    paths = (unpacked(folder, version), RELEASED / f"home-v{version}.json", answers)
    process = subprocess.run(
        [sys.executable, "-m", "tests.released.replay", *map(str, paths)],
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == 0, process.stderr
    return list(json.loads(answers.read_text()))


@pytest.fixture(scope="module")
def outcomes(tmp_path_factory: pytest.TempPathFactory) -> Outcomes:
    """The outcome of each step, by format."""
    folders = [tmp_path_factory.mktemp("another place") for _ in VERSIONS]
    with ThreadPoolExecutor() as pool:
        return dict(zip(VERSIONS, pool.map(replay, VERSIONS, folders), strict=True))


def last_answer(outcomes: Outcomes, version: int, prefix: str) -> Any:
    """The answer to the last step that starts with a text."""
    pairs = zip(STEPS[version], outcomes[version], strict=True)
    return [outcome["answer"] for step, outcome in pairs if step["step"].startswith(prefix)][-1]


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
        for start, accepted in ACCEPTED_CHANGES.get(version, {}).items():
            if step.startswith(start):
                changes = [change for change in changes if not change.startswith(accepted)]
        problems += [f"{step}: {change}" for change in changes]
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize("version", VERSIONS)
def test_training_continues_the_version_numbers(outcomes: Outcomes, version: int) -> None:
    """The home has two versions of this model."""
    assert last_answer(outcomes, version, "tondo train shop.returned")["version"] == 3


def test_a_kafka_topic_resumes_at_the_stored_offset(outcomes: Outcomes) -> None:
    """The release had read six messages; of ten, only the last four are copied and counted."""
    assert last_answer(outcomes, 3, "topic visits") == {"startedAt": 6, "copied": 4}
    assert last_answer(outcomes, 3, "tondo features get visiting")["values"] == {
        "visiting__visits": 10
    }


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
