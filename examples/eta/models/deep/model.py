"""A network of our own, with one head for the minutes and one for being late."""

from network import DeepEta, loss

from tondo.features import col, days
from tondo.training import CanvasModel, Resources, RollingSplit, Spine

MODEL = CanvasModel(
    family="eta.deep",
    service="eta",
    spine=Spine(
        table="lake.trips",
        time="departed_at",
        label={"minutes": "arr_delay", "late": col("arr_delay") > 15},
    ),
    split=RollingSplit(train=days(270), validate=days(31), test=days(61)),
    module=DeepEta,
    loss=loss,
    answer={"minutes": "value", "late": "probability"},
    metric="mae",
    rounds=12,
    early_stopping=3,
    search={"width": "32,64,128", "learning_rate": "0.001..0.01:log"},
    resources=Resources(workers=2),
)
