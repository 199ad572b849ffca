"""Predicts quantiles of a flight's arrival delay, in minutes, at departure time."""

from datetime import datetime
from zoneinfo import ZoneInfo

from tondo.training import CanvasModel, Spine, TimeSplit

NEW_YORK = ZoneInfo("America/New_York")
JANUARY, OCTOBER, NOVEMBER = (datetime(2013, month, 1, tzinfo=NEW_YORK) for month in (1, 10, 11))

MODEL = CanvasModel(
    family="flights.arrival_minutes",
    service="arrival_delay_with_dep_delay",
    spine=Spine(table="lake.flights", time="departed_at", label="arr_delay"),
    split=TimeSplit(
        train=(JANUARY, OCTOBER),
        validate=(OCTOBER, NOVEMBER),
        test=(NOVEMBER, datetime(2014, 1, 1, tzinfo=NEW_YORK)),
    ),
    answer="quantiles",
    quantiles=(0.1, 0.5, 0.9),
    parameters={"max_depth": 6, "eta": 0.3, "min_child_weight": 20},
    rounds=60,
    early_stopping=10,
    owner="eta",
    description="The 10th, 50th and 90th percentiles of the arrival delay, in minutes.",
)
