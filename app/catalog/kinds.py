"""Lists the resource kinds and parses their names."""

from __future__ import annotations

from tondo.app.errors import BadInput
from tondo.features.values.naming import did_you_mean

KINDS = (
    "Adapter",
    "Chain",
    "Deployment",
    "Entity",
    "Experiment",
    "FeatureService",
    "FeatureView",
    "LanguageModel",
    "ModelFamily",
    "Monitor",
    "Project",
    "Quota",
    "RequestView",
    "Rule",
    "Run",
    "Schedule",
    "Source",
)


def parse_kind(text: str) -> str:
    """Returns the canonical kind name, ignoring case, plural endings and separators."""
    name = text.translate({ord(char): None for char in "-_ "}).lower()
    for kind in KINDS:
        lowercase_kind = kind.lower()
        if name in (
            lowercase_kind,
            f"{lowercase_kind}s",
            f"{lowercase_kind.removesuffix('y')}ies",
            f"{lowercase_kind}es",
        ):
            return kind
    raise unknown_kind_error(text)


def unknown_kind_error(kind: str, prefix: str = "") -> BadInput:
    """Builds the error for an unknown resource kind, with spelling suggestions."""
    return BadInput(f"{prefix}unknown kind {kind!r}", did_you_mean(kind, KINDS, "kinds"))
