"""``tondo llm prompts`` and ``evaluate``, against a running gateway."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from tests.support.genai_gateway.gateway_world import (
    Received,
    Wire,
    chat_completion,
    open_test_gateway,
)
from tests.support.genai_gateway.served_gateway import served
from tondo.app.cli import run
from tondo.app.installation.cluster import Cluster, write_cluster
from tondo.app.installation.settings import load_settings
from tondo.app.serving.llm.service.batch import LlmBatchWorker, RowRequest
from tondo.app.serving.llm.service.responses import ResponseLog
from tondo.genai_gateway.keys import Caller
from tondo.genai_gateway.prompts.evaluation import EvaluationRun, EvaluationRunStore
from tondo.genai_gateway.prompts.store import PromptStore
from tondo.genai_gateway.prompts.template import read_template

PROMPT = """
model: m
messages: [{role: user, content: "What is the capital of {{country}}?"}]
variables: {country: {}}
"""
ECHO = {
    "providers": {"echo": {"schema": "echo"}},
    "models": {"m": {"targets": [{"provider": "echo", "model": "echo"}]}},
}
CAPITALS = {"France": "Paris", "Italy": "Rome", "Spain": "Madrid", "Peru": "Lima"}


async def know_capitals(received: Received, wire: Wire) -> None:
    """Knows every capital if asked politely, else only that of France; judges everything 7."""
    said = received.json()["messages"][-1]["content"]
    if "temperature" in received.json() or "Atlantis" in said:
        return await wire.whole({"error": {"message": "refused"}}, status=400)
    if "Lemuria" in said and "expected" in said:
        return await wire.whole(chat_completion("Who can tell?"))
    known = CAPITALS if "please" in said else {"France": "Paris"}
    found = next((city for country, city in known.items() if country in said), "I do not know")
    return await wire.whole(chat_completion("7" if "expected" in said else found))


@pytest.fixture
def gateway(tondo_home: Path) -> Iterator[Path]:
    """A home whose cluster is a gateway on a socket; returns the home."""

    def build(models: list[Any]) -> Any:
        provider = {"schema": "openai", "base_url": models[0].url, "private": True}
        targets = [{"provider": "p", "model": "x"}]
        config = {"providers": {"p": provider}, "models": {"m": {"targets": targets}}}
        prompts = PromptStore(tondo_home / "llm/prompts")
        return open_test_gateway(config, callers={"operator": Caller("o", "p")}, prompts=prompts)

    with served(build, [know_capitals]) as (url, _):
        settings = load_settings().model_dump(mode="json")
        record = Cluster("test", "", "", str(tondo_home), settings, http=url)
        write_cluster(tondo_home / "run/cluster.json", record)
        (tondo_home / "keys").mkdir()
        (tondo_home / "keys/operator").write_text("operator")
        yield tondo_home


def said(capsys: pytest.CaptureFixture[str], *arguments: str, code: int = 0) -> str:
    """What a command prints on standard output."""
    capsys.readouterr()
    result = run(["llm", *arguments])
    printed = capsys.readouterr()
    assert result == code, printed.err
    return printed.out


def stored(folder: Path, capsys: pytest.CaptureFixture[str]) -> list[str]:
    """Two versions of a prompt, and a file of cases; returns the option that names it."""
    file, cases = folder / "prompt.yaml", folder / "cases.jsonl"
    file.write_text(PROMPT)
    assert "capital@1" in said(capsys, "prompts", "add", "capital", str(file))
    file.write_text(PROMPT.replace("{{country}}?", "{{country}}, please?"))
    assert "capital@2" in said(capsys, "prompts", "add", "capital", str(file))
    lines = [{"variables": {"country": k}, "expected": v} for k, v in CAPITALS.items()] * 5
    cases.write_text("\n".join(map(json.dumps, lines)))
    return ["--cases", str(cases), "-o", "json"]


def test_versions_are_scored_and_compared(
    gateway: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The better version is said to be better; a worse one fails a gate; scores are kept."""
    cases = stored(tmp_path, capsys)
    one, two = json.loads(said(capsys, "evaluate", "capital@1", "capital@2", *cases))
    assert (one["score"], one["verdict"]) == (0.25, None)
    assert (two["score"], two["against"], two["verdict"]) == (1, "capital@1", "better")
    assert one["low"] < 0.25 < one["high"] < 1
    (worse,) = json.loads(said(capsys, "evaluate", "capital@1", "--gate", *cases, code=1))
    assert (worse["against"], worse["verdict"]) == ("capital@2", "worse")
    (row,) = json.loads(said(capsys, "prompts", "list", "-o", "json"))
    assert (row["version"], row["score"]) == (2, 1)
    assert said(capsys, "prompts", "show", "capital@1", "-o", "json").count("please") == 0


def test_a_version_that_scored_worse_is_not_promoted(
    gateway: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It is compared with the version that it replaces now, not with that of its evaluation."""
    cases = stored(tmp_path, capsys)
    (tmp_path / "prompt.yaml").write_text(PROMPT.replace("What is", "Name"))
    said(capsys, "prompts", "add", "capital", str(tmp_path / "prompt.yaml"))
    said(capsys, "evaluate", "capital@1", "capital@2", "capital@3", "--gate", *cases)
    said(capsys, "prompts", "promote", "capital@2")
    assert run(["llm", "prompts", "promote", "capital@3"]) == 1
    assert "scores 0.250 against 1.000 on the same 20 cases" in capsys.readouterr().err
    said(capsys, "prompts", "promote", "capital@1")
    said(capsys, "prompts", "promote", "capital@3")


def test_models_are_compared(
    gateway: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """One version on several models, on the same cases."""
    models = ["--model", "m", "--model", "m"]
    one, two = json.loads(said(capsys, "evaluate", "capital@1", *models, *stored(tmp_path, capsys)))
    assert (one["model"], two["against"], two["verdict"]) == ("m", "capital@1", "undecided")
    assert len(list((gateway / "llm/evaluations/capital").iterdir())) == 2


def test_a_judge_scores_too(
    gateway: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A model may grade, by a rubric; without one the command says what is missing."""
    cases = stored(tmp_path, capsys)
    judge = ["evaluate", "capital@2", "--grader", "judge", "--judge", "m"]
    (row,) = json.loads(said(capsys, *judge, "--rubric", "true?", *cases))
    assert row["score"] == pytest.approx(0.7)
    assert (row["answers"][0]["answer"], row["answers"][0]["reason"]) == ("Paris", "7")
    shown = said(capsys, *judge, "--rubric", "true?", *cases[:2])
    assert "France" in shown
    said(capsys, *judge, *cases, code=1)


@pytest.mark.parametrize(("country", "reason"), [("Atlantis", "refused"), ("Lemuria", "no grade")])
def test_a_case_without_a_grade_fails_the_evaluation(
    gateway: Path, tmp_path: Path, country: str, reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Whether the model or the judge failed, nothing is kept that a later gate could tie with."""
    cases = stored(tmp_path, capsys)
    with Path(cases[1]).open("a") as file:
        file.write("\n" + json.dumps({"variables": {"country": country}}))
    judge = ["--grader", "judge", "--judge", "m", "--rubric", "true?", "--gate"]
    assert run(["llm", "evaluate", "capital@1", "capital@2", *judge, *cases[:2]]) == 1
    error = capsys.readouterr().err
    assert "1 of 21 cases could not be graded" in error
    assert reason in error.partition("case 21:")[2]
    assert not (gateway / "llm/evaluations").exists()


def test_stored_zeros_of_failed_cases_are_no_baseline(tmp_path: Path) -> None:
    """Earlier releases stored such runs."""
    store = EvaluationRunStore(tmp_path)
    store.add(graded := EvaluationRun("p", 1, "m", 1, (1.0, 0.0), failed=0))
    store.add(EvaluationRun("p", 1, "m", 2, (0.0, 0.0), failed=2))
    assert store.runs("p") == [graded]


@pytest.mark.parametrize(
    ("arguments", "code"),
    [
        (["evaluate", "none"], 1),
        (["evaluate", "capital@x"], 1),
        (["evaluate", "capital", "--grader", "odd"], 2),
        (["evaluate", "capital", "--model", "none"], 1),
        (["evaluate", "capital", "--grader", "schema"], 1),
    ],
)
def test_what_cannot_be_evaluated(
    gateway: Path, tmp_path: Path, arguments: list[str], code: int, capsys: Any
) -> None:
    """Unknown prompts, versions, graders and models end the command, and nothing is kept."""
    said(capsys, *arguments, *stored(tmp_path, capsys), code=code)
    assert not (gateway / "llm/evaluations").exists()


@pytest.mark.parametrize("text", ["", "[]", "[1]", "[{variables: 1}]", "[{variables: {}}]", "{"])
def test_bad_cases_are_named(tmp_path: Path, text: str, capsys: Any) -> None:
    """A file that holds no cases, or cases without what is expected, is refused before any call."""
    stored(tmp_path, capsys)
    file = tmp_path / "bad.yaml"
    file.write_text(text)
    said(capsys, "evaluate", "capital", "--cases", str(file), code=1)


def answered(table: pa.Table, request: RowRequest, address: tuple[str, str], log: Path) -> Any:
    """The answer to each row, and the error of those without one."""
    numbered = table.append_column("__row", pa.array(range(table.num_rows)))
    LlmBatchWorker(request, address, log, 2)(numbered)
    answers = ResponseLog(log).answers()
    return [answers[row] for row in range(table.num_rows)]


def test_a_batch_waits_where_it_must_and_says_what_failed(tmp_path: Path) -> None:
    """A limit's ``Retry-After`` is kept; a row that nobody answers says why, and stops no other."""

    refused: set[str] = set()

    async def busy(received: Received, wire: Wire) -> None:
        said = received.json()["messages"][0]["content"]
        if said not in refused:
            refused.add(said)
            error = {"error": {"message": "slowly", "type": "rate_limit_exceeded"}}
            await wire.whole(error, status=429, retry_after="1")
        else:
            await wire.whole(chat_completion(said.upper()))

    def build(models: list[Any]) -> Any:
        provider = {"schema": "openai", "base_url": models[0].url, "private": True}
        route = {
            "targets": [{"provider": "p", "model": "x"}],
            "policy": "p",
            "retries": {"rounds": 1},
        }
        policies = {"p": {"steps": [{"step": "secrets", "action": "refuse"}]}}
        config = {"providers": {"p": provider}, "models": {"m": route}, "policies": policies}
        return open_test_gateway(config, callers={"key": Caller("k", "p")})

    with served(build, [busy]) as (url, _):
        texts = pa.table({"text": ["a", "AKIAIOSFODNN7EXAMPLE", "b"]})
        rows = answered(texts, RowRequest(model="m", column="text"), (url, "key"), tmp_path)
    assert [row.answer for row in rows] == ["A", None, "B"]
    assert [bool(row.error) for row in rows] == [False, True, False]
    assert "AKIA" not in rows[1].error


def test_a_row_stops_no_other(tmp_path: Path) -> None:
    """Columns that a prompt does not take are let be, days are text, and a connection that breaks
    costs one row: what the others were answered is paid for.
    """
    import datetime

    async def breaking(received: Received, wire: Wire) -> None:
        variables = received.json()["prompt"]["variables"]
        if variables["city"] == "Atlantis":
            wire.reset()
        else:
            await wire.whole(chat_completion(" ".join(variables.values())))

    template = read_template("p", 1, {
        "model": "m",
        "messages": [{"role": "user", "content": "Rain in {{city}} on {{day}}?"}],
        "variables": {"city": {}, "day": {}},
    })  # fmt: skip
    with served(lambda _: open_test_gateway(ECHO), [breaking]) as (_, models):
        request = RowRequest("p", "1", variables=template.input_names)
        day = datetime.date(2026, 12, 17)
        table = pa.table({"id": [1, 2], "city": ["Atlantis", "Rome"], "day": [day, day]})
        rows = answered(table, request, (models[0].url, "key"), tmp_path)
    assert [row.answer for row in rows] == [None, "Rome 2026-12-17"]
    assert [bool(row.error) for row in rows] == [True, False]
