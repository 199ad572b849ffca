"""Two towers, which place each household near the products that it buys."""

from tondo.features import col, days
from tondo.training import CanvasModel, Gates, RollingSplit, Spine

MODEL = CanvasModel(
    family="grocer.taste",
    service="towers",
    answer="retrieval",
    # The later weeks are the ranker's. It would overrate towers that had seen its labels.
    spine=Spine("lake.purchases", time="bought_at", label="product_id", where=col("week") <= 36),
    split=RollingSplit(train=days(231), validate=days(7), test=days(7)),
    framework="torch",
    parameters={"items": ["product"], "learning_rate": 0.01},
    rounds=8,
    gates=Gates(significance=0.01),
)
