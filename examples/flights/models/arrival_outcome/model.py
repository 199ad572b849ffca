"""Predicts at departure whether a flight will land early, on time, late or very late."""

from datetime import datetime
from zoneinfo import ZoneInfo

from tondo.features import col, when
from tondo.training import CanvasModel, Spine, TimeSplit

NEW_YORK = ZoneInfo("America/New_York")
JANUARY, OCTOBER, NOVEMBER = (datetime(2013, month, 1, tzinfo=NEW_YORK) for month in (1, 10, 11))
DELAY = col("arr_delay")
LATE = when(DELAY <= 60.0, "late", "very late")
OUTCOME = when(DELAY < -10.0, "early", when(DELAY <= 15.0, "on time", LATE))

MODEL = CanvasModel(
    family="flights.arrival_outcome",
    service="arrival_delay_with_dep_delay",
    spine=Spine(table="lake.flights", time="departed_at", label=OUTCOME, where=DELAY.is_not_null()),
    split=TimeSplit(
        train=(JANUARY, OCTOBER),
        validate=(OCTOBER, NOVEMBER),
        test=(NOVEMBER, datetime(2014, 1, 1, tzinfo=NEW_YORK)),
    ),
    answer="classes",
    framework="lightgbm",
    parameters={"num_leaves": 31, "learning_rate": 0.2, "min_data_in_leaf": 100},
    rounds=60,
    early_stopping=10,
    owner="eta",
    description="A departing flight's arrival delay, as one of four classes.",
)
