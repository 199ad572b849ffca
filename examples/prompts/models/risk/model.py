"""Predicts the probability that a prompt is malicious from its text alone."""

from tondo.features import col
from tondo.training import CanvasModel, Gates, RandomSplit, Spine

MODEL = CanvasModel(
    family="prompts.risk",
    service="prompt_risk",
    framework="text",
    spine=Spine(table="lake.prompts", time="seen_at", label=col("label") == "malicious"),
    split=RandomSplit(by="id", validate=0.2, test=0.3),
    parameters={"pretrained": "sentence-transformers/all-MiniLM-L6-v2", "max_tokens": 48},
    rounds=15,
    early_stopping=4,
    gates=Gates(significance=0.01),
    owner="safety",
    description="Probability that a prompt is a prompt injection attempt.",
)
