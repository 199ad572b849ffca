"""Compares the lineage of generated queries with what DuckDB computes."""

import random
from collections import Counter

import duckdb
import pytest

import tondo.features as f
from tondo.features.lineage import columns as lineage
from tondo.features.lineage.query import parse_query

NAMES = ("a", "b", "c", "d")
TABLES = (("s", NAMES), ("t", NAMES))


def generate(shape, extra, depth=2):
    """Returns a query with the columns ``NAMES``. ``extra`` chooses each SELECT's last one."""

    def table():
        return (
            f"({generate(shape, extra, depth - 1)})"
            if depth and shape.random() < 0.6
            else shape.choice("st")
        )

    def item(rng, forms):
        return rng.choice(forms).format(
            *(f"{rng.choice(aliases)}.{rng.choice(NAMES)}" for _ in "12")
        )

    aliases, source = "l", f"{table()} l"
    if join := shape.choice(["", "", "JOIN", "LEFT JOIN", "ANTI JOIN"]):
        aliases = "l" if "ANTI" in join else "lr"
        source += f" {join} {table()} r " + shape.choice(["USING (a)", "ON l.b = r.c"])
    forms, tail = shape.choice(
        [
            (["{}", "{} + {}", "sum({}) OVER (PARTITION BY {})", "unnest([{}, {}])"], ""),
            (["{}", "(SELECT max(u.b) FROM t u WHERE u.a = {})"], "ORDER BY ALL LIMIT 5"),
            (["{}", "sum({})", "count(*) FILTER ({} > 1)", "product({} % 2)"], "GROUP BY ALL"),
            (["1", "max({})"], ""),
            (["{}"], "UNION ALL SELECT * FROM t"),
            (["{}"], "EXCEPT SELECT * FROM t"),
        ]
    )
    items = ", ".join(f"{item(extra if name == 'd' else shape, forms)} AS {name}" for name in NAMES)
    where = item(shape, ["", "", "WHERE {} > 0", "WHERE {} IN (SELECT c FROM t)"])
    query = f"SELECT {shape.choice(['', '', '', 'DISTINCT'])} {items} FROM {source} {where} {tail}"
    return shape.choice(["{}", "WITH w AS ({}) SELECT * FROM w"]).format(query)


def identity(query, columns):
    part = query.slice(columns)
    return query.text(part), query.spelling(part)


@pytest.mark.sampled
@pytest.mark.parametrize("first", range(0, 400, 40))
def test_nothing_outside_a_columns_lineage_changes_it(first):
    db, counts = duckdb.connect(config={"threads": 1}), Counter()

    def result(sql, kept=None):
        for table, _ in TABLES:
            seeds = (f"{table}{n}{kept is None or (table, n) in kept}" for n in NAMES)
            rows = zip(*(random.Random(seed).choices(range(4), k=7) for seed in seeds), strict=True)
            db.execute(
                f"CREATE OR REPLACE TABLE {table} AS FROM (VALUES {str([*rows])[1:-1]}) v(a, b, "
                "c, d)"
            )
        return Counter(row[:2] for row in db.execute(sql).fetchall())

    for seed in range(first, first + 40):
        sql, edited = (
            generate(random.Random(seed), random.Random(f"{seed}{n}"), seed % 3) for n in "12"
        )
        query, other = parse_query(sql, TABLES), parse_query(edited, TABLES)
        assert None not in (query, other), sql
        part = query.slice("ab")
        assert result(sql) == result(sql, part.reads), sql
        counts["pruned"] += part.reads < query.reads
        if sql != edited and identity(query, "ab") == identity(other, "ab"):
            counts["equal"] += 1
            assert result(sql) == result(edited), (sql, edited)
    assert counts["pruned"]
    assert counts["equal"]


def derived(sql, name="d", inputs=None, **options):
    schema = {"k": str, "ts": "time", "X": float}
    inputs = inputs or [
        f.Source(n, table=f"lake.{n}", event_time="ts", schema=schema) for n in "op"
    ]
    return f.Source(
        name, table=f"lake.{name}", event_time="e", derived=f.Select(sql, inputs=inputs), **options
    )


@pytest.mark.parametrize("item", ["COLUMNS('X')", "o::TEXT", "X.abs()", "#3", "hash(o.*)"])
def test_a_query_that_reads_columns_without_naming_them_reads_all(item):
    assert "X" in lineage.columns_read(derived(f"SELECT ts AS e, {item} AS y FROM o"))["o"]


@pytest.mark.parametrize(
    ("time", "ends"),
    [
        ("date_trunc('day', ts) + INTERVAL 1 DAY", True),
        ("date_trunc('month', ts) + INTERVAL '1 month'", True),
        ("time_bucket(INTERVAL 6 HOURS, ts) + INTERVAL 6 HOUR", True),
        ("ts::DATE + 1", True),
        ("date_trunc('day', ts)", False),
        ("ts + INTERVAL 1 DAY", False),
        ("ts", False),
    ],
)
def test_totals_stamped_with_the_end_of_their_period_are_recognized(time, ends):
    totals = derived(f"WITH w AS (SELECT k, {time} AS e, sum(x) AS s FROM o GROUP BY ALL) FROM w")
    assert lineage.ends_periods(totals) is ends
    assert lineage.ends_periods(derived("SELECT * FROM d", "copy", [totals])) is ends


@pytest.mark.parametrize(
    ("rest", "inputs"),
    [
        ("p.x AS y FROM o LEFT JOIN p USING (k)", "op"),
        ("o.x AS y, p.x AS z FROM o LEFT JOIN p USING (k)", "o"),
        ("p.x AS y FROM o JOIN p USING (k)", "o"),
        ("p.x AS y FROM o ASOF LEFT JOIN p USING (k, ts)", "o"),
        ("o.x AS y FROM o ANTI JOIN p USING (k)", "op"),
        ("EXISTS (FROM p WHERE p.k = o.k) AS y FROM o", "op"),
        ("count(*) AS y FROM o JOIN p ON p.ts > o.ts GROUP BY ALL", "op"),
        ("x AS y FROM o UNION ALL SELECT ts, x FROM p", "op"),
    ],
)
def test_a_table_that_is_only_looked_up_may_be_quiet(rest, inputs):
    assert lineage.event_inputs(derived(f"SELECT o.ts AS e, {rest}"), ["y"]) == [*inputs]
