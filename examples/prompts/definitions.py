"""A source of labeled prompts, and a request view for the prompt to classify."""

from tondo.features import FeatureService, RequestView, Source, col

prompts = Source(
    "prompts",
    table="lake.prompts",
    event_time="seen_at",
    schema={"id": str, "text": str, "label": str, "seen_at": "time"},
)
prompt = RequestView("prompt", request={"text": str}, features={"text": col("text")})
prompt_risk = FeatureService("prompt_risk", [prompt])
