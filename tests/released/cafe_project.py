"""The files of the project ``cafe``, which has what format 4 added."""

from __future__ import annotations

import json

REGULARS = 40
PASSERSBY = 1_500
"""Enough for a refresh of one guest to add a layer, instead of merging all layers."""

DEFINITIONS = '''"""What the guests of a cafe drink."""

import json

import tondo.features as f


def load_sizes(files):
    return json.loads((files / "sizes.json").read_text())


@f.function(files=["sizes.json"], load=load_sizes)
def milliliters(sizes, drink: str) -> int:
    return sizes.get(drink, 0)


guest = f.Entity("guest", key="guest")
cups = f.Source(
    "cups",
    table="lake.cups",
    event_time="sold_at",
    schema={"bill": str, "guest": str, "drink": str, "price": float, "sold_at": "time"},
)
bills = f.Source(
    "bills",
    table="lake.bills",
    event_time="paid_at",
    event_id="bill",
    derived=f.Select(
        """
        SELECT bill, guest, sum(price) AS total, max(sold_at) + INTERVAL 30 MINUTE AS paid_at
        FROM cups GROUP BY ALL
        """,
        inputs=[cups],
        lookback=f.days(1),
    ),
)
drinking = f.FeatureView(
    "drinking",
    entity=guest,
    source=cups,
    features={
        "cups": f.count(),
        "by_drink": f.count().by("drink"),
        "volume": f.sum(milliliters(f.col("drink"))),
    },
)
paying = f.FeatureView(
    "paying",
    entity=guest,
    source=bills,
    features={"bills": f.count(), "total": f.sum(f.col("total"))},
)
cup = f.RequestView("cup", request={"drink": str}, features={"size": milliliters(f.col("drink"))})
habits = f.FeatureService("habits", [drinking, paying, cup])
menu = f.FeatureService("menu", [cup])
regulars = f.FeatureService("regulars", ["paying:bills"])
has_tea = f.Label(cups, f.count().where(f.col("drink") == "tea") > 0, within=f.days(6), on=guest)
'''
MODEL = """from datetime import UTC, datetime

from definitions import cups, has_tea

from tondo.features import col
from tondo.training import CanvasModel, Gates, Spine, TimeSplit

DAYS = [datetime(2026, *day, tzinfo=UTC) for day in ((11, 1), (11, 25), (12, 5), (12, 15))]
MODEL = CanvasModel(
    family="cafe.{name}",
    split=TimeSplit((DAYS[0], DAYS[1]), (DAYS[1], DAYS[2]), (DAYS[2], DAYS[3])),
    rounds=3,
    {arguments},
)
"""
_GATES = "gates=Gates(min_primary=0.0, max_calibration_error=1.0)"
MODELS = {
    "tea": f'service="habits", spine=Spine(cups, label=has_tea), map_keys=4, {_GATES}',
    "pricey": f'service="menu", spine=Spine(cups, "sold_at", col("price") > 3), {_GATES}',
    "waiter": 'service="regulars", spine=Spine(cups, "sold_at", "drink"), framework="language",'
    ' parameters={"base": "base", "prompt": "Bills: {{bills}}", "rank": 1, "generated_rows": 2}',
}
RESOURCES = [
    ("Project", "cafe", "{tier: 4}"),
    ("Deployment", "tea", "{family: cafe.tea, model: tea, deadline: 30s}"),
    ("Schedule", "nightly", '{source: bills, cron: "0 2 * * *"}'),
]
HOSTED_RESOURCES = [
    ("LanguageModel", "tiny", "{model: example/tiny, min_replicas: 0, max_replicas: 1}"),
    ("Adapter", "waiter", "{family: cafe.waiter, base: tiny, version: 1}"),
]
SIZES = {"espresso": 30, "latte": 300, "tea": 250}
PRICES = {"espresso": 2, "latte": 4, "tea": 3}
HEADER = "bill,guest,drink,price,sold_at\n"


def bill(guest: int, drink: str, day: str) -> str:
    """A bill for two cups, as CSV rows."""
    row = f"b{guest}-{day},g{guest},{drink},{PRICES[drink]},2026-{day}"
    return f"{row}T08:00:00Z\n{row}T08:10:00Z\n"


def history() -> str:
    """Ten bills for each regular, five days apart. All but one are for their usual drink."""
    days = [f"{month}-{day:02d}" for month in (11, 12) for day in range(1, 30, 5)][:10]
    passersby = "".join(f"p{n},p{n},espresso,2,2026-10-01T08:00:00Z\n" for n in range(PASSERSBY))
    regulars = "".join(
        bill(guest, [*SIZES][(guest + (number == guest % 10)) % 3], day)
        for number, day in enumerate(days)
        for guest in range(REGULARS)
    )
    return HEADER + passersby + regulars


def files() -> dict[str, str]:
    """The project's code and data, by path."""
    models = {
        f"models/{name}/model.py": MODEL.format(name=name, arguments=arguments)
        for name, arguments in MODELS.items()
    }
    return models | {
        "definitions.py": DEFINITIONS,
        "sizes.json": json.dumps(SIZES),
        "history.csv": history(),
        "g1.csv": HEADER + bill(1, "tea", "12-22"),
        "g2.csv": HEADER + bill(2, "latte", "12-23"),
        "g3.csv": HEADER + bill(3, "tea", "12-25"),
        "keys.csv": "guest\ng0\ng1\ng2\ng3\n",
        "questions.csv": "guest,drink,event_time\n"
        + "".join(f"g{guest},tea,2026-12-03T00:00:00Z\n" for guest in range(4)),
    }
