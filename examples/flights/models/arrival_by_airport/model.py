"""Predicts a flight's arrival delay in minutes, with a model for each destination airport."""

from datetime import datetime
from zoneinfo import ZoneInfo

from tondo.training import CanvasModel, Spine, TimeSplit

NEW_YORK = ZoneInfo("America/New_York")
JANUARY, OCTOBER, NOVEMBER = (datetime(2013, month, 1, tzinfo=NEW_YORK) for month in (1, 10, 11))

MODEL = CanvasModel(
    family="flights.arrival_by_airport",
    service="arrival_delay_with_dep_delay",
    spine=Spine(table="lake.flights", time="departed_at", label="arr_delay"),
    split=TimeSplit(
        train=(JANUARY, OCTOBER),
        validate=(OCTOBER, NOVEMBER),
        test=(NOVEMBER, datetime(2014, 1, 1, tzinfo=NEW_YORK)),
    ),
    answer="value",
    # One airport has too few long delays for its trees to learn that they last.
    offset="gate:dep_delay",
    partition_by="dest",
    min_rows=2_000,
    parameters={"max_depth": 4, "eta": 0.2, "min_child_weight": 20},
    rounds=100,
    early_stopping=10,
    owner="eta",
    description="The arrival delay in minutes. Airports for which it helps have their own model.",
)
