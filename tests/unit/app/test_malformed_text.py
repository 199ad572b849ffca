"""Text on which fuzzing made a parser fail with an unexpected error, or take seconds."""

from __future__ import annotations

import json
from collections.abc import Callable

import orjson
import pytest

from tondo.app.catalog.cron import check_cron, check_time_zone
from tondo.app.catalog.yaml_locations import read_documents
from tondo.app.errors import BadInput
from tondo.app.serving.replay.policy import parse_limit
from tondo.serving.web.problem import build_problem_details
from tondo.training.tuning.space import read_space

DIGITS = "9" * 5_000


def read_file(text: str) -> object:
    return read_documents(text, "a.yaml")


@pytest.mark.parametrize(
    ("parse", "text"),
    [
        pytest.param(check_cron, f"0 0 * * 5#{DIGITS}", id="cron"),
        pytest.param(check_time_zone, "." * 600 + "/Berlin", id="zone"),
        pytest.param(parse_limit, DIGITS * 100, id="limit"),
        pytest.param(lambda text: read_space({"eta": text}), f"1..{DIGITS[:400]}", id="range"),
        pytest.param(read_file, r'a: "\UFFFFFFFF"', id="escape"),
        pytest.param(read_file, r'a: "\ud800"', id="surrogate"),
        pytest.param(read_file, f"%YAML {DIGITS}.1\n---\n", id="directive"),
    ],
)
def test_it_is_refused_as_bad_input(parse: Callable[[str], object], text: str) -> None:
    with pytest.raises(BadInput):
        parse(text)


def test_an_error_that_quotes_half_a_surrogate_pair_can_be_sent() -> None:
    status, body = build_problem_details(BadInput("file é\ud800 not found"), "1")
    assert (status, orjson.loads(body)["detail"]) == (400, r"file é\ud800 not found")


def test_yaml_reads_the_escapes_that_json_writes() -> None:
    data = {"😀": "\ufeffé 😀"}
    assert read_documents(json.dumps(data), "a.json")[0].data == data
