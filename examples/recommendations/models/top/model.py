"""Ranks the nearest, recent and popular products by what a household buys in the next week."""

from definitions import purchases

from tondo.features import Label, count, days
from tondo.training import Candidates, CanvasModel, Gates, Nearest, RollingSplit, Spine

MODEL = CanvasModel(
    family="grocer.top",
    service="ranking",
    answer="ranking",
    spine=Spine(
        purchases,
        every=days(7),
        active_within=days(28),
        label=Label(purchases, count() > 0, within=days(7), on=("household_id", "product_id")),
    ),
    candidates=Candidates(
        "product_id",
        catalog="product:sold_84d",
        nearest=Nearest("grocer.taste", count=50, score="similarity"),
        lists=("household:recent", "trends:popular"),
    ),
    split=RollingSplit(train=days(56), validate=days(14), test=days(28)),
    without=("household__id", "product__id", "product__category"),  # the towers' inputs
    parameters={"max_depth": 4, "eta": 0.1},
    rounds=100,
    gates=Gates(significance=0.01),
)
