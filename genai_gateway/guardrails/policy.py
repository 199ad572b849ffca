"""Defines guardrail policies and parses them from the configuration."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, get_args

from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.guardrails.entities import DEFAULT_MODEL, ENTITY_KINDS
from tondo.genai_gateway.guardrails.personal import PII_KINDS
from tondo.genai_gateway.guardrails.topics import DEFAULT_THRESHOLD
from tondo.genai_gateway.reading import FieldReader

StepAction = Literal["replace", "refuse", "flag"]
StepKind = Literal["pii", "entities", "secrets", "injection", "phrases", "topics"]
_ACTIONS_BY_KIND: dict[str, tuple[StepAction, ...]] = {
    "pii": ("replace", "refuse", "flag"),
    "entities": ("replace", "refuse", "flag"),
    "secrets": ("refuse", "replace", "flag"),
    "injection": ("refuse", "flag"),
    "phrases": ("refuse", "flag"),
    "topics": ("refuse", "flag"),
}
_DEFAULT_SIDES: dict[str, tuple[str, ...]] = {
    "pii": ("input",),
    "entities": ("input",),
    "secrets": ("input", "output"),
    "injection": ("input",),
    "phrases": ("input", "output"),
    "topics": ("input",),
}
# These steps need the full text, so they cannot scan streams.
_INPUT_ONLY_KINDS = frozenset({"entities", "injection", "topics"})
_DEFAULT_THRESHOLDS = {"topics": DEFAULT_THRESHOLD}
_FINDING_KINDS_BY_STEP = {"entities": (ENTITY_KINDS, ("person",))}
_STEPS_BY_SETTING = {
    "kinds": ("pii", "entities"),
    "phrases": ("phrases",),
    "threshold": ("injection", "topics"),
}
"""The steps that use each shared setting. Other steps accept the setting but ignore it."""
_log = logging.getLogger("tondo.gateway")
SHADOW = "shadow"
NO_POLICY = "none"
"""As a model's ``policy``, this turns its guardrails off."""
UnreadAction = Literal["refuse", "pass-media", "pass"]


@dataclass(frozen=True, slots=True)
class Step:
    """A single check in a guardrail policy.

    Attributes:
        on: The sides to scan: ``input``, ``output`` or both.
        kinds: The types of personal data or named entities to detect.
        phrases: The phrases to block.
        threshold: The minimum score (0 to 1) for an injection or topic match.
        model: The spaCy model for named entity recognition.
        topics: Example sentences for each blocked topic.
        minilm_folder: The directory of the embedding model used to match topics.
    """

    kind: StepKind
    action: StepAction
    on: tuple[str, ...]
    kinds: tuple[str, ...] = PII_KINDS
    phrases: tuple[str, ...] = ()
    threshold: float = 0.5
    model: str = ""
    topics: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    minilm_folder: str = ""

    @property
    def is_enforcing(self) -> bool:
        """Whether the step redacts or rejects content instead of only flagging it."""
        return self.action != "flag"


@dataclass(frozen=True, slots=True)
class Policy:
    """A named, versioned list of guardrail steps.

    ``unread`` controls content that cannot be scanned, such as images and token IDs: ``refuse``
    rejects it, and ``pass`` allows it and records it in the audit log. ``pass-media`` rejects only
    token IDs, which are text in another form. If ``check_schema`` is set, responses that violate
    the request's JSON schema are rejected.
    """

    name: str
    version: int
    steps: tuple[Step, ...]
    unread: UnreadAction = "refuse"
    check_schema: bool = False

    @property
    def label(self) -> str:
        """The ``name@version`` label used in the audit log and metrics."""
        return f"{self.name}@{self.version}"

    def on(self, side: str) -> tuple[Step, ...]:
        """Returns the steps that apply to ``side`` (``input`` or ``output``), in order."""
        return tuple(step for step in self.steps if side in step.on)


DEFAULT_POLICY = Policy(
    "default",
    1,
    (Step("secrets", "refuse", ("input",)), Step("pii", "replace", ("input",))),
    unread="pass-media",
)
"""For a model that names no policy. It guards what the provider gets, and refuses nothing else."""


def read_policy(name: str, fields: FieldReader, minilm_folder: str = "") -> Policy:
    """Parses a policy's configuration. Raises BadRequest if a setting is invalid."""
    is_shadow = bool(fields.flag("shadow"))
    unscannable_action = fields.text("unread", "refuse")
    if unscannable_action not in get_args(UnreadAction):
        raise fields.invalid_value_error("unread", "refuse, pass-media or pass", unscannable_action)
    policy = Policy(
        name=name,
        version=fields.integer("version", least=1) or 1,
        steps=tuple(_parse_step(step, is_shadow, minilm_folder) for step in fields.each("steps")),
        unread="pass" if is_shadow else unscannable_action,  # type: ignore[arg-type]
        check_schema=bool(fields.flag("check_schema")),
    )
    fields.done()
    return policy


def _parse_step(fields: FieldReader, is_shadow_policy: bool, minilm_folder: str) -> Step:
    kind = fields.text("step")
    if kind not in _ACTIONS_BY_KIND:
        raise fields.invalid_value_error("step", ", ".join(_ACTIONS_BY_KIND), kind)
    action = fields.text("action", _ACTIONS_BY_KIND[kind][0])
    if action not in _ACTIONS_BY_KIND[kind]:
        raise fields.invalid_value_error("action", ", ".join(_ACTIONS_BY_KIND[kind]), action)
    for name, kinds in _STEPS_BY_SETTING.items():
        if kind not in kinds and fields.data.get(name) is not None:
            _log.warning("%s has no effect on the %s step", fields.place(name), kind)
    is_shadow = bool(fields.flag(SHADOW)) or is_shadow_policy
    threshold = fields.number("threshold", most=1.0)
    step = Step(
        kind=kind,  # type: ignore[arg-type]
        action="flag" if is_shadow else action,
        on=_parse_sides(fields, kind),
        kinds=_parse_choices(
            fields, "kinds", *_FINDING_KINDS_BY_STEP.get(kind, (PII_KINDS, PII_KINDS))
        ),
        phrases=tuple(fields.items("phrases", [])),
        threshold=_DEFAULT_THRESHOLDS.get(kind, 0.5) if threshold is None else threshold,
        topics=_parse_topics(fields) if kind == "topics" else {},
        model=fields.text("model", DEFAULT_MODEL) if kind == "entities" else "",
        minilm_folder=minilm_folder,
    )
    if kind == "phrases" and not all(isinstance(p, str) and p.strip() for p in step.phrases):
        raise fields.invalid_value_error("phrases", "a list of phrases", list(step.phrases))
    if kind == "phrases" and not step.phrases:
        raise fields.missing("phrases")
    fields.done()
    return step


def _parse_sides(fields: FieldReader, kind: str) -> tuple[str, ...]:
    sides = _parse_choices(fields, "on", ("input", "output"), _DEFAULT_SIDES[kind])
    if kind in _INPUT_ONLY_KINDS and "output" in sides:
        path = fields.place("on")
        message = f"{path}: the {kind} step cannot scan responses"
        raise BadRequest(message, "Remove this setting to scan only the input.", path)
    return sides


def _parse_topics(fields: FieldReader) -> dict[str, tuple[str, ...]]:
    entries = fields.mapping("topics").items()
    topics = {name: tuple(value) if isinstance(value, list) else () for name, value in entries}
    sentences = [sentence for examples in topics.values() for sentence in examples]
    if (
        not topics
        or not all(isinstance(name, str) for name in topics)
        or not all(topics.values())
        or not all(isinstance(s, str) and s.strip() for s in sentences)
    ):
        raise fields.invalid_value_error(
            "topics", "a mapping of names to lists of examples", dict(topics)
        )
    return topics


def _parse_choices(
    fields: FieldReader, name: str, choices: tuple[str, ...], default: tuple[str, ...]
) -> tuple[str, ...]:
    values = fields.items(name, list(default))
    if not values or not set(values) <= set(choices):
        raise fields.invalid_value_error(name, f"one or more of {', '.join(choices)}", values)
    return tuple(values)
