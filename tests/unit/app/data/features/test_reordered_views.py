"""Reordering a view's features keeps their values, or is refused if the stored order is unknown."""

from __future__ import annotations

import re
import shlex
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.conftest import Ran, Tondo
from tondo.app.errors import Conflict
from tondo.app.installation.compose import open_platform
from tondo.app.projects.apply.service.feature_order import is_online_for_model

DEFINITIONS = """
import tondo.features as f
source = f.Source("s", table="lake.s", event_time="at", schema={schema})
features = {{name: f.sum(f.col(name)) for name in {order!r}}}
view = f.FeatureView("v", entity=f.Entity("k", key="k"), source=source, features=features)
service = f.FeatureService("svc", [view])
"""
PROJECT = "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: shop, owner: checkout}\n"
SCHEMA = {"k": "str", "a": "float", "b": "float", "at": "time"}


def apply(tondo: Tondo, order: str, schema: dict[str, str] | None = SCHEMA) -> Ran:
    Path("definitions.py").write_text(DEFINITIONS.format(order=order, schema=schema))
    return tondo("apply", ".", "--yes")


def load(tondo: Tondo, schema: dict[str, str] | None = SCHEMA) -> None:
    Path("project.yaml").write_text(PROJECT)
    row = {"k": "x", "a": 1.0, "b": 2.0, "at": datetime(2025, 1, 1, tzinfo=UTC)}
    pq.write_table(pa.Table.from_pylist([row]), "rows.parquet")
    assert apply(tondo, "ab", schema).code == 0
    assert tondo("features", "ingest", "s", "rows.parquet").code == 0
    assert tondo("features", "materialize", "v").code == 0


def load_as_earlier_release(tondo: Tondo, schema: dict[str, str] | None = SCHEMA) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("tondo.features.online.materialize.layout_of", lambda view: "")
        load(tondo, schema)


def run_hint(tondo: Tondo, hint: str) -> None:
    for command in re.findall(r"tondo (features [^;\n]+)", hint):
        assert tondo(*shlex.split(command)).code == 0


def read_values(tondo: Tondo) -> list[tuple[str, float]]:
    return [*tondo("features", "get", "svc", "--key", "k=x").data["values"].items()]


def test_values_follow_their_names(tondo: Tondo) -> None:
    load(tondo)
    assert apply(tondo, "ba").code == 0
    assert read_values(tondo) == [("v__b", 2), ("v__a", 1)]


@pytest.mark.sampled
@pytest.mark.parametrize(("schema", "interim_order"), [(SCHEMA, "ab"), (None, "a")])
def test_a_reorder_waits_until_the_stored_order_is_known(
    tondo: Tondo, schema: dict[str, str] | None, interim_order: str
) -> None:
    load_as_earlier_release(tondo, schema)
    assert apply(tondo, interim_order, schema).code == 0
    refusal = apply(tondo, "ba", schema)
    assert "previous order (a, b)" in refusal.err
    assert apply(tondo, "ab", schema).code == 0
    run_hint(tondo, refusal.err)
    assert apply(tondo, "ba", schema).code == 0
    assert read_values(tondo) == [("v__b", 2), ("v__a", 1)]


def test_materializing_repairs_a_view_that_an_earlier_release_reordered(tondo: Tondo) -> None:
    load_as_earlier_release(tondo)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            "tondo.app.projects.apply.service.applying.check_applied_order", lambda *_: None
        )
        assert apply(tondo, "ba").code == 0
    assert "earlier release" in tondo("features", "materialize", "v").err
    assert read_values(tondo) == [("v__b", 2), ("v__a", 1)]


def test_a_model_with_another_order_waits_too(tondo: Tondo) -> None:
    load_as_earlier_release(tondo)
    platform = open_platform()
    view = platform.library().view("v")
    reordered = replace(view, features={name: view.features[name] for name in "ba"})
    assert is_online_for_model(platform, view)
    with pytest.raises(Conflict, match="different order") as refusal:
        is_online_for_model(platform, reordered)
    run_hint(tondo, refusal.value.hint)
    assert is_online_for_model(platform, reordered)
