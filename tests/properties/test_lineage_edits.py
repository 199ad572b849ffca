"""Edits queries, and compares what counts as a change with what DuckDB computes."""

import random
from collections import defaultdict
from contextlib import suppress
from itertools import product

import duckdb
import pytest

import tondo.features as f
from tondo.features.definitions.sql_text import sql_tokens
from tondo.features.lineage import columns as lineage
from tondo.features.offline.tables.derived_state import CheckState, DerivedState

SCHEMA = {"k": int, "ts": "time", "x": float, "n": int, "u": str}
EVENTS = f.Source("s", table="lake.s", event_time="ts", schema=SCHEMA)
ROWS = """CREATE TABLE s AS SELECT i % 3 AS k, TIMESTAMP '2025-01-01' + to_hours(i * 31) AS ts,
    if(i % 4 = 1, NULL, i * 7 % 5 / 3) AS x, i * 5 % 7 AS n, ['day', 'month'][i % 2 + 1] AS u
    FROM range(12) r(i)"""
WINDOW = "OVER (PARTITION BY k ORDER BY ts)"
EXPRESSIONS = [
    [["last", "first", "last_value", "any_value"], "(x", ["", "IGNORE NULLS"], f") {WINDOW}"],
    ["first(x ORDER BY x", ["", "DESC"], ["", "NULLS FIRST", "NULLS LAST"], f", ts) {WINDOW}"],
    ["length(date_trunc(", ["u", "s.u", "'day'", "'DAY'", "'month'"], ", ts)::TEXT) + n"],
    ["day(date_trunc(", ["u", "'month'"], ", ts))"],
    ["x::", ["DECIMAL", "DECIMAL(4, 1)", "FLOAT", "DOUBLE", "INT", "FLOAT(30)"]],
    [["log", "log10", "log2", "ln"], "(n + 2)", ["/", "//", "**", "^"], "2"],
    ["(x IS", ["", "NOT"], ["NULL", "DISTINCT FROM 1"], ")::INT"],
]
"""Each lists the choices for the parts of an expression."""
PLACES = [
    "SELECT ts, {} AS y, n AS z FROM s",
    "SELECT ts, {} AS v, v + 1 AS y FROM s",
    "WITH w AS (SELECT ts, {} AS v, x FROM s) SELECT ts, v AS y FROM w",
    "FROM (FROM s SELECT ts, y: {}) SELECT *",
    "SELECT ts, x AS y FROM (SELECT * REPLACE ({} AS x) FROM s)",
    "SELECT ts, n AS y FROM s QUALIFY {} + count(*) OVER () > 12.5",
    "SELECT DISTINCT ON ({}) ts, n AS y FROM s ORDER BY ts",
    "SELECT ts, {} AS v, n AS y FROM s ORDER BY v, ts LIMIT 4",
    "SELECT ts, (SELECT max(v) FROM (SELECT {} AS v FROM s)) AS y FROM s",
    "SELECT ts, 1 AS y FROM s UNION ALL SELECT ts, {} FROM s",
]


def derived(sql, name="d", inputs=(EVENTS,), **options):
    select = f.Select(sql, inputs=inputs)
    return f.Source(name, table=f"lake.{name}", event_time="ts", derived=select, **options)


def signature(sql):
    return lineage.signature(derived(sql), "y")


def variants(parts):
    choices = ([part] if isinstance(part, str) else part for part in parts)
    return [" ".join(each) for each in product(*choices)]


def _shape(token):
    return token.isalpha(), token.isupper(), token.isdigit(), len(token) == 1


@pytest.fixture
def result():
    """Returns a query's values of y, and raises duckdb.Error if it is invalid."""
    with duckdb.connect(config={"threads": 1}) as db:
        db.execute(ROWS)
        yield lambda sql: str(db.execute(f"SELECT ts, y FROM ({sql}\n) ORDER BY ALL").fetchall())


@pytest.mark.sampled
@pytest.mark.parametrize("place", PLACES)
def test_queries_with_one_signature_have_one_result(place, result):
    results = defaultdict(dict)
    for sql in (place.format(each) for parts in EXPRESSIONS for each in variants(parts)):
        with suppress(duckdb.Error):
            results[signature(sql)][result(sql)] = sql
    assert len(results) > 30
    assert not [list(each.values()) for each in results.values() if len(each) > 1]


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(4))
def test_random_edits_are_seen_and_never_crash_a_lookup(seed, result):
    rng, compared = random.Random(seed), 0
    texts = [*PLACES, *(each for parts in EXPRESSIONS for each in variants(parts))]
    words = sorted({token for text in texts for token in sql_tokens(text)})
    for _ in range(150):
        sql = rng.choice(PLACES).format(rng.choice(variants(rng.choice(EXPRESSIONS))))
        tokens = sql_tokens(sql)
        at = rng.randrange(1, len(tokens))
        similar = [each for each in words if _shape(each) == _shape(tokens[at])]
        tokens[at : at + 1] = rng.choices(
            rng.choice([words, *[similar] * 4]), k=rng.choice([0, 1, 1, 1, 2])
        )
        edited = derived(" ".join(tokens))
        for lookup in (lineage.sole_origins, lineage.time_origins, lineage.dependencies):
            lookup(edited, "y")
        lineage.event_inputs(edited, None)
        with suppress(duckdb.Error):
            if result(edited.derived.sql) != result(sql):
                compared += 1
                assert lineage.signature(edited, "y") != signature(sql), (sql, edited.derived.sql)
    assert compared


@pytest.mark.sampled
@pytest.mark.parametrize("place", PLACES)
def test_spacing_comments_and_case_are_no_change(place):
    rng = random.Random(0)
    for sql in (place.format(variants(parts)[-1]) for parts in EXPRESSIONS):
        tokens = (
            each.swapcase() if each.isupper() and each.isalpha() else each
            for each in sql_tokens(sql)
        )
        gaps = [" ", "\n\t", " /* a, b FROM c */ ", " -- it's (\n"]
        assert signature("".join(each + rng.choice(gaps) for each in tokens)) == signature(sql), sql


@pytest.mark.parametrize(
    "other",
    [
        f"last(x IGNORE NULLS) {WINDOW} AS z",
        "x IS DISTINCT FROM 1 AS z",
        "[1, 2][n] z, {'a': 1, 'b': n} AS w",
        "(SELECT len(u) FROM s LIMIT 1) AS z",
        "n AS z,",
    ],
)
def test_another_column_is_no_change_however_it_is_printed(other):
    sql = "SELECT ts, date_trunc('day', ts) + INTERVAL 1 DAY AS y{} FROM s WHERE x IS NOT NULL"
    assert signature(sql.format(f", {other}")) == signature(sql.format(""))


def test_an_edit_that_the_parser_drops_reaches_later_tables():
    first, second = (
        derived("FROM d", "e", [derived(f"SELECT ts, last(x {nulls}) {WINDOW} AS y FROM s")])
        for nulls in ("", "IGNORE NULLS")
    )
    assert lineage.signature(first, "y") != lineage.signature(second, "y")


@pytest.mark.parametrize(
    ("sql", "column"),
    [
        (
            "SELECT d AS ts FROM s, generate_series(ts, ts + INTERVAL 2 DAY, INTERVAL 1 DAY) g(d)",
            "ts",
        ),
        ("SELECT ts, i AS n FROM s, range(n) r(i)", "n"),
        ("SELECT date_trunc(u, ts) AS ts FROM s", "u"),
    ],
)
def test_a_column_that_the_parser_does_not_resolve_is_still_read(sql, column):
    assert column in lineage.columns_read(derived(sql))["s"]
    assert lineage.sole_origins(derived(sql), "ts") == [("lake.d", "ts")]


def test_signatures_of_format_2_still_identify_their_columns():
    schema = {"ts": "time", "y": "time"}
    days = derived("SELECT ts, date_trunc('day', ts) + INTERVAL 1 DAY AS y FROM s", schema=schema)
    copy, edited = (
        derived(sql, "e", [days], schema=schema) for sql in ("FROM d", "FROM d LIMIT 1")
    )
    stored = {"ts": "5d97e329d618", "y": "acf05adff8c1"}  # as that format's code wrote them
    state = DerivedState("", "", "", 0, {}, schema, CheckState("passed"), signatures=stored)
    assert state.has_rows_of(copy)
    assert not state.has_rows_of(edited)
