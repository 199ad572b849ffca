"""Predicts at pickup how many minutes a delivery will take."""

from datetime import datetime

from tondo.training import CanvasModel, Gates, Spine, TimeSplit

START = datetime.fromisoformat("$start")
VALIDATE = datetime.fromisoformat("$validate")
TEST = datetime.fromisoformat("$test")
END = datetime.fromisoformat("$end")

MODEL = CanvasModel(
    family="$project.delivery",
    service="delivery_time",
    spine=Spine(
        table="lake.deliveries", time="picked_up_at", label="minutes", label_known_at="delivered_at"
    ),
    split=TimeSplit(train=(START, VALIDATE), validate=(VALIDATE, TEST), test=(TEST, END)),
    framework="$framework",
    parameters={"objective": "reg:squarederror"},
    rounds=60,
    metric="rmse",
    gates=Gates(significance=0.01),
    description="Minutes from pick-up to delivery.",
)
