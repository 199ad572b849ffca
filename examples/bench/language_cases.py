"""One feature for each window and aggregation of the ``language`` benchmark, with its SQL.

A query reads the tables ``events``, ``profiles`` and ``spine``. It returns the spine's columns
and the feature as ``value``.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import tondo.features as f
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.views import Feature, ViewRole

EVENTS = f.Source(
    "events",
    table="lake.events",
    event_time="t",
    bucket_by="k",
    schema={"k": int, "t": "time", "x": float, "y": float, "shop": int},
)
PROFILES = f.Source(
    "profiles",
    table="lake.profiles",
    event_time="t",
    bucket_by="k",
    schema={"k": int, "t": "time", "referrer": int},
)
_CUSTOMER = f.Entity("customer", key="k", type=int)
_X, _Y, _SHOP, _WEEK = f.col("x"), f.col("y"), f.col("shop"), f.days(7)


@dataclass(frozen=True, slots=True)
class Case:
    """A feature and its equivalent queries, of which the fastest is the baseline.

    Attributes:
        tolerance: The relative error to accept, which is larger for an approximation.
    """

    feature: Feature
    queries: Sequence[str]
    tolerance: float = field(default=1e-9, kw_only=True)


def _window_function(value: str, start: str, end: str, partition: str = "partition by k") -> str:
    return f"""
        select k, t, request_x as x, request_shop as shop, n, value from (
            select *, {value} as value from (
                select k, t, x, y, shop from events
                union all by name select k, t, x as request_x, shop as request_shop, n from spine)
            window w as ({partition} order by t
                range between interval {start} preceding and interval {end} preceding))
        where n is not null"""


def _range_join(start: str = "7 day", end: str = "1 microsecond", condition: str = "true") -> str:
    return f"""spine s left join events e on s.k = e.k and {condition}
        and e.t between s.t - interval {start} and s.t - interval {end}"""


def _time_window(
    function: str, *columns: str, start: str = "7 day", end: str = "1 microsecond"
) -> list[str]:
    """Returns an aggregation as a window function and as a range join."""
    qualified = [f"e.{name}" if name.isidentifier() else name for name in columns]
    return [
        _window_function(f"{function}({', '.join(columns)}) over w", start, end),
        f"select s.*, {function}({', '.join(qualified)}) as value "
        f"from {_range_join(start, end)} group by all",
    ]


def _running(
    value: str, rows: int | str = "unbounded", events: str = "events", spine: str = "spine"
) -> str:
    """Returns a query that computes a value after each event, and looks it up by an ASOF join."""
    return f"""
        select s.*, e.value from {spine} s asof left join (
            select k, t, {value} as value from {events}
            window w as (partition by k order by t rows {rows} preceding)
        ) e on s.k = e.k and s.t > e.t"""


_BY_SHOP = f"""(
    select s.*, e.shop as event_shop, count(e.x) as events, sum(e.x) as total, max(e.t) as newest
    from {_range_join()} group by all)"""
_CHANGES = "(select k, t, x - lag(x) over (partition by k order by t) as change from events)"
_REFERRERS = """(
    select s.* replace (p.referrer as k)
    from spine s asof left join profiles p on s.k = p.k and s.t > p.t)"""
_WEIGHTED = "(select *, pow(2, epoch(t) / (7 * 86400)) as weight from events)"
_RUNNING_TOTALS = """
    with totals as materialized (
        select t, sum(x) over w as total, count(*) over w as events from events
        window w as (order by t))
    select s.*,
        (a.total - coalesce(b.total, 0)) / nullif(a.events - coalesce(b.events, 0), 0) as value
    from spine s asof left join totals a on s.t > a.t
    asof left join totals b on s.t - interval 7 day > b.t"""

CASES: Mapping[str, Case] = {
    "plain_mean": Case(f.mean(_Y).over(_WEEK), _time_window("avg", "y")),
    "ending": Case(
        f.mean(_X).over(_WEEK, ending=f.days(28)),
        _time_window("avg", "x", start="35 day", end="'28 day 1 microsecond'"),
    ),
    "events": Case(f.mean(_X).over(f.events(30)), [_running("avg(x) over w", 29)]),
    "including_request": Case(
        f.mean(_X).over(_WEEK).including_request(),
        [
            _window_function(
                "(coalesce(sum(x) over w, 0) + request_x) / (count(x) over w + 1)",
                "7 day",
                "1 microsecond",
            ),
            f"""select s.*, (coalesce(sum(e.x), 0) + any_value(s.x)) / (count(e.x) + 1) as value
                from {_range_join()} group by all""",
        ],
    ),
    "previous": Case(
        f.mean(_X - f.previous(_X)), [_running("avg(change) over w", events=_CHANGES)]
    ),
    "median_of_events": Case(f.median(_X).over(f.events(30)), [_running("median(x) over w", 29)]),
    "median_of_days": Case(
        f.median(_X).over(_WEEK),
        _time_window("quantile_cont", "x", "0.5"),
        tolerance=0.0101,
    ),
    # DuckDB's mode() breaks ties differently.
    "mode": Case(
        f.mode(_SHOP).over(_WEEK),
        [
            f"""select k, t, x, shop, n, arg_max(event_shop, 1000 * events - event_shop) as value
                from {_BY_SHOP} group by all"""
        ],
    ),
    "slope": Case(
        f.slope(_Y, _X).over(_WEEK), _time_window("regr_slope", "y", "x"), tolerance=1e-6
    ),
    "decayed_mean": Case(
        f.decayed_mean(_X, half_life=_WEEK),
        [_running("sum(x * weight) over w / sum(weight) over w", events=_WEIGHTED)],
    ),
    "last_distinct": Case(
        f.last(_SHOP, k=3, distinct=True).over(_WEEK),
        [
            f"""select k, t, x, shop, n, arg_max(event_shop, newest, 3) as value
                from {_BY_SHOP} group by all"""
        ],
    ),
    "map_reduction": Case(
        f.sum(_X).over(_WEEK).by("shop").values().mean(),
        [f"select k, t, x, shop, n, avg(total) as value from {_BY_SHOP} group by all"],
    ),
    "map_get": Case(
        f.sum(_Y).over(_WEEK).by("shop"),
        [
            _window_function(
                "sum(y) over w",
                "7 day",
                "1 microsecond",
                "partition by k, coalesce(shop, request_shop)",
            ),
            f"""select s.*, sum(e.y) as value
                from {_range_join(condition="s.shop = e.shop")} group by all""",
        ],
    ),
    "key_from_feature": Case(f.mean(_X), [_running("avg(x) over w", spine=_REFERRERS)]),
    "keyless": Case(
        f.mean(_X).over(_WEEK),
        [_window_function("avg(x) over w", "7 day", "1 microsecond", ""), _RUNNING_TOTALS],
    ),
}
"""``plain_mean`` is an ordinary window, for comparison."""


def build_plan(names: Sequence[str], hop: int | None = None) -> ServicePlan:
    """Returns a service with these cases. Features of the same customer share a view."""
    features = {name: CASES[name].feature for name in names}
    members: list[f.FeatureView | f.RequestView | ViewRole | str] = []
    dependencies = []

    def view(name: str, entity: f.Entity, features: Mapping[str, Feature]) -> f.FeatureView:
        return f.FeatureView(name, entity=entity, source=EVENTS, features=features, hop=hop)

    if "keyless" in names:
        everyone = f.Entity("everyone", key=())
        members.append(view("overall", everyone, {"keyless": features.pop("keyless")}))
    if "key_from_feature" in names:
        referrer = {"referrer": f.last(f.col("referrer"))}
        dependencies.append(
            f.FeatureView("profile", entity=_CUSTOMER, source=PROFILES, features=referrer)
        )
        lifetime = view("lifetime", _CUSTOMER, {"mean": features.pop("key_from_feature")})
        members.append(lifetime.as_("referrer", key={"k": f.ref("profile:referrer")}))
    if "map_get" in names:
        entry = f.ref("history:map_get").get(_SHOP)
        members.append(f.RequestView("visit", request={"shop": int}, features={"spent": entry}))
    if features:
        dependencies.append(view("history", _CUSTOMER, features))
        members += [f"history:{name}" for name in features if name != "map_get"]
    service = f.FeatureService("language", members)
    return f.resolve(f.Library.from_definitions([*dependencies, service]), service)
