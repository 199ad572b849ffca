"""Definitions of derived sources, and the rules for their queries."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import tondo.features as f
from tests.support.features.derived_lake import LINES, DerivedLake, derived
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.derived.sql import check_query
from tondo.features.durations import DAY


def fingerprint(source: f.Source) -> str:
    entity = f.Entity("e", key="k", type=int)
    return f.FeatureView("v", entity=entity, source=source, features={"n": f.count()}).fingerprint


def test_fingerprints_ignore_layout_and_metadata_but_not_meaning() -> None:
    sql = "FROM lines WHERE x=-1 AND 'a --b'>''"
    original = fingerprint(derived(sql))
    spaced = "FROM /* a /* b */ ; */ lines -- it's\nWHERE x = -1 AND 'a --b' > '';"
    assert fingerprint(derived(spaced, lookback=DAY)) == original
    assert fingerprint(derived(sql, replace(LINES, owner="ann", schema=None))) == original
    assert fingerprint(derived(sql.replace("--b", "--c"))) != original
    assert fingerprint(derived(sql, replace(LINES, event_id="k"))) != original
    chains = (derived("FROM mid", derived(each, name="mid")) for each in (sql, "FROM lines"))
    assert len({*map(fingerprint, chains)}) == 2


def test_only_derived_sources_have_a_new_stored_form() -> None:
    source = derived("FROM lines", lookback=f.hours(1))
    assert from_data(to_data(source)) == source
    assert to_data(source)["is"] == "derived_source"
    assert "derived" not in to_data(LINES)


@pytest.mark.parametrize(
    ("sql", "message"),
    [
        ("FROM lines; FROM lines", "exactly one SELECT"),
        ("DROP VIEW lines", "exactly one SELECT"),
        ("WITH a AS (SELECT 1) DELETE FROM lines", "not a single SELECT"),
        ("SELECT k\nFROM lines WHERE WHERE", "line 2"),
        ("FROM line", "'line', which is not"),
        ("FROM 'rows.csv'", "not one of its inputs"),
        ("SELECT (FROM read_csv('rows.csv'))", "read_csv"),
        ("SELECT now() FROM lines", "every run"),
        ("FROM lines WHERE t < CURRENT_DATE", "every run"),
        ("SELECT age(t) FROM lines", "every run"),
    ],
)
def test_invalid_queries_are_refused(sql: str, message: str) -> None:
    with pytest.raises(f.DefinitionError, match=message):
        check_query(derived(sql))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"keep": f.days(9)}, "Set a lookback="),
        ({"before_image": "old", "schema": None}, "retractions"),
        ({"table": "lake.out"}, "overwrite its input"),
    ],
)
def test_unsafe_inputs_are_refused(options: dict[str, Any], message: str) -> None:
    with pytest.raises(f.DefinitionError, match=message):
        derived("FROM lines", replace(LINES, **options))


def test_new_rows_are_appended_and_nothing_runs_without_them(tmp_path: Path) -> None:
    shop = DerivedLake(tmp_path)
    source = derived("SELECT k, t, 2 * x AS x FROM lines; -- doubled", lookback=0)
    shop.add([(1, DAY, 1), (2, 5 * DAY, 2)])
    assert shop.derive(source).mode == "full"
    shop.add([(3, 5 * DAY + 1, 3)])
    report = shop.derive(source)
    assert (report.mode, report.days, report.added_rows) == ("incremental", 1, 1)
    assert shop.derive(source).mode == "unchanged"
    assert [each.kind for each in shop.lake.history("lake.out").snapshots] == ["append"] * 2
    assert shop.rows("x") == [(2,), (4,), (6,)]
    assert shop.files_on_disk() == {file.path for file in shop.lake.files("lake.out")}
