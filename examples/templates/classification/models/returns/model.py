"""Predicts at checkout whether an order will be returned."""

from datetime import datetime

from tondo.features import days
from tondo.training import CanvasModel, Gates, Spine, TimeSplit

START = datetime.fromisoformat("$start")
VALIDATE = datetime.fromisoformat("$validate")
TEST = datetime.fromisoformat("$test")
END = datetime.fromisoformat("$end")

MODEL = CanvasModel(
    family="$project.returns",
    service="return_risk",
    spine=Spine(table="lake.orders", time="ordered_at", label="returned", label_delay=days(3)),
    split=TimeSplit(train=(START, VALIDATE), validate=(VALIDATE, TEST), test=(TEST, END)),
    framework="$framework",
    rounds=60,
    metric="auc",
    gates=Gates(min_primary=0.6, significance=0.01),
    description="The probability that an order is returned.",
)
