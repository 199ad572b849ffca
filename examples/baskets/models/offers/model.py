"""Predicts whether a customer accepts an offer."""

from tondo.features import days
from tondo.training import CanvasModel, Gates, RollingSplit, Spine

MODEL = CanvasModel(
    family="baskets.offers",
    service="acceptance",
    # An offer is accepted or declined on the spot.
    spine=Spine(table="lake.offers", time="shown_at", label="accepted", label_delay=0),
    split=RollingSplit(train=days(30), validate=days(7), test=days(7)),
    framework="xgboost",
    rounds=40,
    metric="auc",
    gates=Gates(min_primary=0.7, significance=0.01),
    description="The probability that a customer accepts an offer.",
)
