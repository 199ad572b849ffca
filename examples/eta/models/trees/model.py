"""Boosted trees on the same rows and inputs, for comparison."""

from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    family="eta.trees",
    service="eta",
    spine=Spine(table="lake.trips", time="departed_at", label="arr_delay"),
    split=RollingSplit(train=days(270), validate=days(31), test=days(61)),
    parameters={"objective": "reg:absoluteerror", "max_depth": 6, "eta": 0.2},
    metric="mae",
)
