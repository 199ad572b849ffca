"""The limits of YAML and JSON count what the parsers would build, and messages stay short."""

from __future__ import annotations

import json
import pickle
import random
import tracemalloc
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

from tondo.app.catalog.resources import read_yaml
from tondo.app.row_values import redact_all_values
from tondo.features.errors import BadInput, TondoError, shorten
from tondo.features.values import yaml_text
from tondo.features.values.yaml_text import (
    YamlTooLarge,
    read_foreign_yaml,
    read_yaml_text,
    yaml_source,
)
from tondo.genai_gateway import reading
from tondo.genai_gateway.errors import BadRequest, GatewayError
from tondo.genai_gateway.problems import openai_error_body
from tondo.serving.inputs import json_limits
from tondo.serving.inputs.body import parse_json


def random_data(rng: random.Random, shared: list[Any], levels: int = 5) -> Any:
    """Nested data whose strings look like structure. It repeats containers, for aliases."""

    def text() -> str:
        return "k" + "".join(rng.choices('\\"[]{},é', k=rng.randrange(6)))

    if not levels or rng.random() < 0.2:
        return rng.choice(shared) if shared and rng.random() < 0.4 else text()
    items = [random_data(rng, shared, levels - 1) for _ in range(rng.randint(1, 3))]
    shared.append(items if rng.random() < 0.5 else {text(): each for each in items})
    return shared[-1]


def nodes(data: Any, depth: int = 0) -> list[tuple[Any, int]]:
    """Every value with the number of containers around it, and including it."""
    if isinstance(data, str):
        return [(data, depth)]
    children = data.values() if isinstance(data, dict) else data
    return [(data, depth + 1), *(each for child in children for each in nodes(child, depth + 1))]


@pytest.mark.parametrize("read", [read_yaml_text, read_foreign_yaml])
def test_yaml_is_refused_exactly_when_its_expansion_exceeds_a_limit(
    read: Callable[[str], Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    for seed in range(30):
        data = [random_data(random.Random(seed), [])]
        text, values = yaml.safe_dump(data), nodes(data)
        keys = sum(len(value) for value, _ in values if isinstance(value, dict))
        sizes = {"MAX_VALUES": len(values) + keys, "MAX_DEPTH": max(depth for _, depth in values)}
        for limit, size in sizes.items():
            with monkeypatch.context() as patch:
                patch.setattr(yaml_text, limit, size)
                assert read(text) == data
                patch.setattr(yaml_text, limit, size - 1)
                with pytest.raises(YamlTooLarge):
                    read(text)


def repeated(first: str, then: str) -> str:
    """Ten anchors, each of which has the one before nine times."""
    levels = (f"a{i}: &a{i} {then % ','.join([f'*a{i - 1}'] * 9)}" for i in range(1, 10))
    return "\n".join([f"a0: &a0 {first}", *levels])


@pytest.mark.parametrize(
    ("text", "unit"),
    [
        pytest.param(repeated("[x]", "[%s]"), "values", id="lists"),
        pytest.param(repeated("{x: 1}", "{<<: [%s]}"), "values", id="merges"),
        pytest.param(repeated("x" * 10_000, "[%s]"), "characters", id="strings"),
        pytest.param("[" * 200, "levels", id="brackets"),
        pytest.param("- " * 5_000, "levels", id="dashes"),
        pytest.param("#" * 4_000_001, "characters", id="comment"),
    ],
)
def test_a_resource_file_past_a_limit_is_refused(text: str, unit: str, tmp_path: Path) -> None:
    (tmp_path / "a.yaml").write_text(text)
    with pytest.raises(BadInput, match=f"a.yaml.*too large.* {unit}"):
        read_yaml(yaml_source(tmp_path / "a.yaml"), "a.yaml")


@pytest.mark.parametrize("text", ["&a [*a]", "a: 2025-02-30", "!!bool y", "!!int ''"])
def test_any_fault_in_foreign_yaml_is_a_yaml_error(text: str) -> None:
    with pytest.raises(yaml.YAMLError):
        read_foreign_yaml(text)


def is_accepted(check: Callable[[bytes], object], body: bytes) -> bool:
    with suppress(TondoError, GatewayError):
        check(body)
        return True
    return False


@pytest.mark.parametrize(
    ("module", "check_size", "check_depth"),
    [
        (json_limits, json_limits.check_json_size, json_limits.check_json_depth),
        (reading, reading.parse_object, reading.parse_object),
    ],
)
def test_json_limits_ignore_what_is_inside_strings(
    module: Any, check_size: Any, check_depth: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "_CHUNK_BYTES", 7)
    for seed in range(200):
        data = {"data": random_data(random.Random(seed), []), "text": "[" * 101}
        body, values = json.dumps(data).encode(), nodes(data)
        containers = sum(not isinstance(value, str) for value, _ in values)
        for limit, size, check in (
            ("MAX_CONTAINERS", containers, check_size),
            ("MAX_DEPTH", max(depth for _, depth in values), check_depth),
        ):
            with monkeypatch.context() as patch:
                patch.setattr(module, limit, size)
                assert is_accepted(check, body)
                patch.setattr(module, limit, size - 1)
                assert not is_accepted(check, body)


@pytest.mark.parametrize("parse", [parse_json, reading.parse_object])
@pytest.mark.parametrize("row", [b"{},", b"[],", b'"",', b"0,"])
def test_millions_of_rows_are_refused_before_they_are_built(parse: Any, row: bytes) -> None:
    body = b'{"rows": [' + row * 2_100_000 + b"0]}"
    tracemalloc.start()
    try:
        with pytest.raises((TondoError, GatewayError), match="500,000 objects"):
            parse(body)
        assert tracemalloc.get_traced_memory()[1] < 5 * len(body)
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("piece", ["x", "x y", "'", "\"' ", "\\", "\n", "é"])
def test_an_error_quotes_a_bounded_part_of_a_value_and_keeps_its_own_words(piece: str) -> None:
    value = piece * 100_000
    error = BadInput(f"field {value!r} is unknown", f"Remove {value!r}.")
    assert len(str(error)) < 700
    assert redact_all_values(error.what) == "field '…' is unknown"
    assert str(pickle.loads(pickle.dumps(error))) == str(error)
    assert len(BadInput(f"field {value} is unknown").what) <= 20_000
    body = openai_error_body(BadRequest(f"field {value!r} is unknown", field=value), "1")["error"]
    assert len(body["message"]) + len(body["param"]) <= 4_000
    assert body["message"].endswith("is unknown")


def test_a_long_list_of_ordinary_errors_stays_whole() -> None:
    message = "\n".join(f"view 'v{i}' doesn't have the column \"c\"" for i in range(300))
    assert shorten(message) == message
