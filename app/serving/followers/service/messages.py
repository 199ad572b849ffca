"""The requests that followers send. Unknown fields are ignored, so that releases can differ."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from pydantic import BaseModel, Field

NAME_PATTERN = r"^[A-Za-z0-9][A-Za-z0-9._-]{0,99}$"
_Text = Annotated[str, Field(max_length=1_000)]
_Count = Annotated[int, Field(ge=0, lt=2**62)]
_Time = Annotated[int, Field(gt=-(2**62), lt=2**62)]


class Heartbeat(BaseModel):
    """A follower's request for its state, with a report on itself. Times are in µs."""

    name: Annotated[str, Field(pattern=NAME_PATTERN)]
    deployments: Annotated[list[_Text], Field(min_length=1, max_length=10_000)]
    release: _Text
    features: Literal["copy", "store"]
    alert_after: Annotated[_Count, Field(description="How long it may be silent or failing.")]
    models: Annotated[dict[_Text, _Count], Field(description="The version of each model.")] = {}
    digests: Annotated[list[_Text], Field(description="The packages that it serves.")] = []
    watermarks: Annotated[dict[_Text, _Time], Field(description="How recent each view is.")] = {}
    tensor_use: Annotated[
        dict[_Text, Literal["named", "positional"]],
        Field(description="How each model was called under /v2 in the last hour."),
    ] = {}
    unsent_bytes: _Count = 0
    dropped_predictions: _Count = 0
    problems: Annotated[list[_Text], Field(max_length=20)] = []
    confirmed: Annotated[list[_Text], Field(description="Tokens of completed erasures.")] = []
    lease_left: Annotated[
        _Count | None, Field(description="The rest of its lease, if its release has leases.")
    ] = None


class FeatureRequest(BaseModel):
    """A request for what a copy of a view lacks. ``since`` is the copy's state, if it has one."""

    view: _Text
    since: list[Any] | None = None


class CountedLookup(BaseModel):
    """A caller's lookups of one feature service. ``hour`` counts from the epoch."""

    actor: _Text
    subject: _Text
    views: Annotated[tuple[_Text, ...], Field(max_length=1_000)]
    hour: _Count
    count: Annotated[int, Field(ge=1, lt=2**40)]


class LookupReport(BaseModel):
    """The lookups that a follower has served since its last report."""

    lookups: list[CountedLookup]


class RefusedRequest(BaseModel):
    """Identical requests that a follower rejected."""

    actor: _Text
    path: _Text
    what: _Text
    reason: _Text
    count: Annotated[int, Field(ge=1, lt=2**62)]


class RefusalReport(BaseModel):
    """The requests that a follower has rejected since its last report."""

    requests: Annotated[list[RefusedRequest], Field(max_length=10_000)]
