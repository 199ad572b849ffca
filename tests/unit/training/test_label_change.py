"""A label has changed if its values have, whatever its definition is called."""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.learnable_flights import MINUTE, START
from tests.unit.conftest import times
from tondo.app.installation.compose import open_platform
from tondo.features import FeatureService, RequestView, col
from tondo.features.definitions.library import Library, resolve
from tondo.features.offline.join import create_local_join
from tondo.features.offline.training_set import build_training_set
from tondo.training.gates.label_change import VersionLabel, describe_label_change
from tondo.training.rows.spine import LABEL

AMOUNTS = np.random.default_rng(0).lognormal(3, 1, 300)
FLAGS = (AMOUNTS > 30).astype(float)
CORRECTED = np.where(np.arange(300) % 20, FLAGS, 1.0)
CLASSES = np.where(AMOUNTS > 30, "large", "small")


def label(definition: str, values: Any, first: int) -> VersionLabel:
    """The label of a training set with 200 of the rows, newest first."""
    platform, rows = open_platform(), np.arange(first, first + 200)[::-1]
    form = RequestView("form", request={"n": int}, features={"n": col("n")})
    plan = resolve(Library.from_definitions([form, FeatureService("inputs", [form])]), "inputs")
    spine = pa.table({"at": times(START + MINUTE * rows), "n": rows % 7, LABEL: values[rows]})
    lake, folder = platform.lake(), platform.home.training_sets
    built = build_training_set(
        plan,
        lake,
        spine,
        folder,
        time_column="at",
        join=create_local_join(lake),
        clock=platform.clock,
    )
    return VersionLabel(definition, built.id)


@pytest.mark.parametrize(
    ("definitions", "old", "new", "words"),
    [
        (("a", "a"), FLAGS, CORRECTED, ""),
        (("a", "a"), AMOUNTS, AMOUNTS * 1.01, ""),
        (("a", "renamed"), AMOUNTS, AMOUNTS, ""),
        (("", "a"), FLAGS, FLAGS, ""),
        (("a", "b"), FLAGS, CORRECTED, "from a to b"),
        (("a", "a"), AMOUNTS, AMOUNTS * 100, "100 of the 100 rows"),
        (("", "a"), FLAGS, 1 - FLAGS, "100 of the 100 rows"),
        (("a", "a"), CLASSES, np.char.upper(CLASSES), "100 of the 100 rows"),
    ],
)
@pytest.mark.usefixtures("shop")
def test_shared_rows_decide(definitions: tuple[str, str], old: Any, new: Any, words: str) -> None:
    """Also for a version of an earlier release, which has no definition on record."""
    labels = label(definitions[0], old, 0), label(definitions[1], new, 100)
    change = describe_label_change(*labels, open_platform().home.training_sets)
    assert words in change
    assert bool(change) == bool(words)


@pytest.mark.usefixtures("shop")
def test_without_shared_rows_the_definition_decides() -> None:
    """A training set may be gone."""
    folder = open_platform().home.training_sets
    assert "from a to b" in describe_label_change(
        VersionLabel("a", "gone"), VersionLabel("b", "gone"), folder
    )
    assert not describe_label_change(VersionLabel("a", ""), VersionLabel("a", ""), folder)


def test_versions_trained_on_served_features_are_compared_by_request(tmp_path: Any) -> None:
    def served(definition: str, values: Any) -> VersionLabel:
        path = tmp_path / f"{definition}.parquet"
        pq.write_table(pa.table({"request": [f"r{n}" for n in range(300)], LABEL: values}), path)
        return VersionLabel(definition, "", path)

    old = served("returned", FLAGS)
    assert not describe_label_change(old, served("is_returned", FLAGS), tmp_path)
    assert "has changed" in describe_label_change(old, served("kept", 1 - FLAGS), tmp_path)
