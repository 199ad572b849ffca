"""Derived tables with and without leaks, over the shop of ``leak_shop``.

The leaks are the usual kinds: preprocessing fitted on all rows, target encoding, windows that
reach forward, timestamps at the start of a period, survivorship, and ignored reporting delays.
Each query returns its event time as ``ts``, and perhaps its availability as ``known``.
"""

from __future__ import annotations

from dataclasses import dataclass

import tondo.features as f


@dataclass(frozen=True)
class Case:
    """A query, and a pattern for the first line of its error if it must be refused."""

    query: str
    error: str = ""
    event_id: str | tuple[str, ...] | None = None
    lookback: int | None = None


def per_line(columns: str, rest: str = "") -> str:
    return f"SELECT line, customer, ts, known, {columns} FROM lines {rest}"


def baskets(
    known: str = "max(known)", columns: str = "sum(amount) AS total", rest: str = ""
) -> str:
    return f"""SELECT basket, customer, min(ts) AS ts, {known} AS known, {columns}
        FROM lines GROUP BY basket, customer {rest}"""


def sessions(columns: str, table: str = "clicks") -> str:
    return f"""WITH gaps AS (
            SELECT *, coalesce(ts - lag(ts) OVER (PARTITION BY customer ORDER BY ts, line)
                > INTERVAL 1 HOUR, true) AS starts FROM {table}),
        numbered AS (
            SELECT *, sum(starts::INT) OVER (PARTITION BY customer ORDER BY ts, line) AS session
            FROM gaps)
        SELECT {columns}, count(*) AS n FROM numbered GROUP BY customer, session"""


def leak(query: str, column: str, event_id: str | None = None) -> Case:
    return Case(query, f"sees the future.*'{column}'", event_id)


PAST = "PARTITION BY customer ORDER BY known, line"
DAY = "date_trunc('day', ts)"
REFUNDED = "basket IN (SELECT basket FROM refunds)"
TWO_DAYS = """SELECT line, customer, ts, count(*) OVER (ORDER BY ts
    RANGE INTERVAL 2 DAY PRECEDING) AS n FROM clicks"""
SOON = "PARTITION BY customer ORDER BY ts RANGE BETWEEN {} AND INTERVAL {} FOLLOWING"


def keyless_leak(value: str) -> Case:
    return leak(f"SELECT ts, {value} AS x FROM clicks", "x")


LEAKS = {
    "next_hour": keyless_leak(f"avg(amount) OVER ({SOON.format('CURRENT ROW', '1 HOUR')})"),
    "past_and_next_hour": keyless_leak(
        f"avg(amount) OVER ({SOON.format('UNBOUNDED PRECEDING', '1 HOUR')})"
    ),
    "epoch_of_last_line": keyless_leak("epoch(max(ts) OVER (PARTITION BY basket))"),
    "whole_table_mean": leak(per_line("amount - avg(amount) OVER () AS x"), "x", "line"),
    "float32_z_score": leak(per_line("(amount / stddev(amount) OVER ())::FLOAT AS x"), "x"),
    "mean_imputation": leak(per_line("coalesce(weight, avg(weight) OVER ()) AS x"), "x"),
    "target_encoding": leak(per_line("avg(amount) OVER (PARTITION BY item) AS x"), "x"),
    "percentile_rank": leak(per_line("percent_rank() OVER (ORDER BY amount) AS x"), "x", "line"),
    "label_encoding": leak(per_line("dense_rank() OVER (ORDER BY hash(basket)) AS x"), "x"),
    "scaled_vector": leak(per_line("[1.0, amount / sum(amount) OVER ()] AS x"), "x"),
    "next_item": leak(per_line(f"lead(item) OVER ({PAST}) AS x"), "x"),
    "centered_window": leak(
        per_line(f"avg(amount) OVER ({PAST} ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING) AS x"), "x"
    ),
    "share_of_basket": leak(per_line("amount / sum(amount) OVER (PARTITION BY basket) AS x"), "x"),
    "basket_at_first_line": leak(baskets("min(known)"), "total", "basket"),
    "basket_with_renamed_key": leak(
        "SELECT basket AS id, min(ts) AS ts, avg(amount) AS x FROM clicks GROUP BY basket", "x"
    ),
    "basket_ignores_late_lines": leak(baskets("max(ts)"), "(total|known)"),
    "session_at_start": leak(sessions("customer, min(ts) AS ts"), "n"),
    "day_at_midnight": leak(f"SELECT {DAY} AS ts, count(*) AS n FROM clicks GROUP BY 1", "(ts|n)"),
    "ignores_reporting_delay": leak("SELECT item, amount, ts FROM lines", "ts"),
    "wrong_time_zone": leak("SELECT line, ts - INTERVAL 1 HOUR AS ts FROM clicks", "ts", "line"),
    "refund_flag": leak(per_line(f"{REFUNDED} AS x"), "x"),
    "refunded_baskets_dropped": leak(baskets(rest=f"HAVING NOT {REFUNDED}"), "known", "basket"),
    "refunded_dropped_without_key": leak(
        f"SELECT customer, amount, ts FROM clicks WHERE NOT {REFUNDED}", "ts"
    ),
    "single_line_baskets": leak(baskets(rest="HAVING count(*) = 1"), "known"),
    "repeat_customers_only": leak(
        per_line("amount", "QUALIFY count(*) OVER (PARTITION BY customer) > 2"), "known"
    ),
    "latest_row_per_customer": leak(
        per_line("item", f"QUALIFY lead(line) OVER ({PAST}) IS NULL"), "known", "line"
    ),
    "lifetime_totals": leak(
        "SELECT customer, min(ts) AS ts, max(known) AS known, count(*) AS n FROM lines GROUP BY 1",
        "known",
        "customer",
    ),
    "current_tier": leak(
        per_line(
            "tier",
            """JOIN (SELECT customer, arg_max(tier, __held_since) AS tier FROM tiers GROUP BY 1)
            USING (customer)""",
        ),
        "tier",
    ),
}

HONEST = {
    "cleaning": Case(per_line("upper(item) AS x", "WHERE amount > 5"), event_id="line", lookback=0),
    "duplicate_rows": Case("SELECT item, weight, ts, known FROM lines, range(2)"),
    "nan_and_lists": Case(
        per_line("""if(amount > 50, 'nan'::DOUBLE, weight) AS x, 'inf'::DOUBLE AS y,
            if(amount > 30, [weight, 'nan'::DOUBLE], NULL) AS z, string_split(item, '1') AS w""")
    ),
    "basket_at_last_line": Case(baskets(), event_id="basket", lookback=f.days(1)),
    "basket_without_id": Case(baskets(columns="list(item ORDER BY line) AS items")),
    "basket_without_key": Case(
        "SELECT max(ts) AS ts, sum(amount) AS x FROM clicks GROUP BY basket"
    ),
    "basket_with_unordered_list": Case(baskets(columns="list(DISTINCT item) AS items")),
    "basket_with_margin": Case(
        """SELECT customer, max(ts) AS ts, max(known) + INTERVAL 1 SECOND AS known, count(*) AS n
        FROM lines GROUP BY basket, customer"""
    ),
    "rounded_mean": Case(baskets(columns="round(avg(amount), 2) AS x")),
    "session_at_end": Case(sessions("customer, max(ts) AS ts"), event_id=("customer", "ts")),
    "session_with_last_item": Case(
        sessions("customer, max(ts) AS ts, arg_max(item, line) AS item, max(line) AS line")
    ),
    "session_after_timeout": Case(sessions("customer, max(ts) + INTERVAL 1 HOUR AS ts")),
    "session_with_late_lines": Case(
        sessions("customer AS buyer, min(ts) AS ts, max(known) AS known", "lines")
    ),
    "day_at_its_end": Case(
        f"SELECT item, {DAY} + INTERVAL 1 DAY AS ts, avg(amount) AS x FROM clicks GROUP BY 1, 2",
        lookback=f.days(1),
    ),
    "day_with_late_lines": Case(
        f"""SELECT item, {DAY} AS ts, greatest(max(known), {DAY} + INTERVAL 1 DAY) AS known,
        sum(amount) AS x FROM lines GROUP BY 1, 2"""
    ),
    "week_with_lookback": Case(
        """SELECT customer, max(ts) AS ts, count(*) AS n FROM clicks
        GROUP BY customer, date_trunc('week', ts)""",
        lookback=f.days(7),
    ),
    "cancelling_sums": Case(
        f"""SELECT {DAY} + INTERVAL 1 DAY AS ts, sum(amount / 7 * 1e3 * sign) AS x
        FROM clicks, (VALUES (1), (-1)) signs(sign) GROUP BY 1"""
    ),
    "expanding_mean": Case(per_line("amount - avg(amount) OVER (ORDER BY known) AS x")),
    "previous_item": Case(per_line(f"lag(item) OVER ({PAST}) AS x"), event_id="line"),
    "trailing_window": Case(TWO_DAYS, lookback=f.days(2)),
    "first_row_per_customer": Case(per_line("item", f"QUALIFY row_number() OVER ({PAST}) = 1")),
    "refund_when_known": Case(
        """SELECT line, r.ts, greatest(r.ts, l.known) AS known, amount
        FROM refunds r JOIN lines l USING (basket)"""
    ),
    "label_after_waiting": Case(
        """SELECT line, c.ts, c.ts + INTERVAL 1 DAY AS known, r.ts IS NOT NULL AS refunded
        FROM clicks c LEFT JOIN refunds r ON r.basket = c.basket AND r.ts < c.ts + INTERVAL 1 DAY"""
    ),
    "tier_at_the_time": Case(
        """SELECT line, ts, known, tier FROM lines
        ASOF JOIN tiers ON lines.customer = tiers.customer AND known >= tiers.__held_since"""
    ),
    "cleaned_facts": Case("SELECT customer, upper(tier) AS tier, __held_since AS ts FROM tiers"),
}

OTHER_MISTAKES = {
    "sample": Case(per_line("item", "USING SAMPLE 50% (bernoulli)"), "not deterministic"),
    "ties": Case(
        """SELECT line, ts, count(*) OVER (ORDER BY ts ROWS UNBOUNDED PRECEDING) AS x
        FROM (SELECT line, date_trunc('day', ts) + INTERVAL 1 DAY AS ts FROM clicks)""",
        "not deterministic.*order of the input rows.*'x'",
        "line",
    ),
    "short_lookback": Case(TWO_DAYS, "lookback.*too short.*'n'", lookback=f.days(1)),
    "unbounded_lookback": Case(
        per_line(f"lag(line) OVER ({PAST}) AS x"), "lookback.*too short.*'x'", lookback=f.hours(1)
    ),
}
