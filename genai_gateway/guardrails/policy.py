"""Guardrail policies as data: their steps, what each one scans, and its action."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.guardrails.entities import DEFAULT_MODEL, ENTITIES
from tondo.genai_gateway.guardrails.personal import KINDS
from tondo.genai_gateway.guardrails.topics import DEFAULT_THRESHOLD
from tondo.genai_gateway.reading import Fields

Action = Literal["replace", "refuse", "flag"]
Kind = Literal["pii", "entities", "secrets", "injection", "phrases", "topics"]
_ACTIONS: dict[str, tuple[Action, ...]] = {
    "pii": ("replace", "refuse", "flag"),
    "entities": ("replace", "refuse", "flag"),
    "secrets": ("refuse", "replace", "flag"),
    "injection": ("refuse", "flag"),
    "phrases": ("refuse", "flag"),
    "topics": ("refuse", "flag"),
}
_SIDES: dict[str, tuple[str, ...]] = {
    "pii": ("input",),
    "entities": ("input",),
    "secrets": ("input", "output"),
    "injection": ("input",),
    "phrases": ("input", "output"),
    "topics": ("input",),
}
# These steps judge whole texts, so they cannot scan streams.
_INPUT_ONLY = frozenset({"entities", "injection", "topics"})
_THRESHOLDS = {"topics": DEFAULT_THRESHOLD}
_KINDS = {"entities": (ENTITIES, ("person",))}
_USED_BY = {
    "kinds": ("pii", "entities"),
    "phrases": ("phrases",),
    "threshold": ("injection", "topics"),
}
"""The steps that use each shared setting. Other steps accept the setting but ignore it."""
_log = logging.getLogger("tondo.gateway")
SHADOW = "shadow"


@dataclass(frozen=True, slots=True)
class Step:
    """One step of a policy. ``on`` says whether it scans the ``input``, the ``output`` or both.

    ``kinds`` are kinds of personal data or of entities; ``model`` finds the latter. ``phrases`` are
    the blocked phrases, ``topics`` the examples of each topic, which the model in ``minilm_folder``
    compares. ``threshold`` is the score (0 to 1) from which a text counts as an injection, or as
    part of a topic.
    """

    kind: Kind
    action: Action
    on: tuple[str, ...]
    kinds: tuple[str, ...] = KINDS
    phrases: tuple[str, ...] = ()
    threshold: float = 0.5
    model: str = ""
    topics: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    minilm_folder: str = ""

    @property
    def acts(self) -> bool:
        """Whether the step changes or refuses anything."""
        return self.action != "flag"


@dataclass(frozen=True, slots=True)
class Policy:
    """A versioned list of steps.

    ``unread`` says whether content that the gateway cannot scan (images, token numbers, parts of an
    unknown type) is refused, or passed and noted in the audit log. ``check_schema`` refuses answers
    that violate the JSON schema of their request.
    """

    name: str
    version: int
    steps: tuple[Step, ...]
    unread: Literal["refuse", "pass"] = "refuse"
    check_schema: bool = False

    @property
    def label(self) -> str:
        """Name and version, as in the audit log and in metrics."""
        return f"{self.name}@{self.version}"

    def on(self, side: str) -> tuple[Step, ...]:
        """The steps that scan one side, in order."""
        return tuple(step for step in self.steps if side in step.on)


def read_policy(name: str, fields: Fields, minilm_folder: str = "") -> Policy:
    """Reads a policy. Raises BadRequest, which names the wrong setting."""
    shadow = bool(fields.flag("shadow"))
    unread = fields.text("unread", "refuse")
    if unread not in ("refuse", "pass"):
        raise fields.wrong("unread", "refuse or pass", unread)
    policy = Policy(
        name=name,
        version=fields.integer("version", least=1) or 1,
        steps=tuple(_step(step, shadow, minilm_folder) for step in fields.each("steps")),
        unread="pass" if shadow or unread == "pass" else "refuse",
        check_schema=bool(fields.flag("check_schema")),
    )
    fields.done()
    return policy


def _step(fields: Fields, shadow: bool, minilm_folder: str) -> Step:
    kind = fields.text("step")
    if kind not in _ACTIONS:
        raise fields.wrong("step", ", ".join(_ACTIONS), kind)
    action = fields.text("action", _ACTIONS[kind][0])
    if action not in _ACTIONS[kind]:
        raise fields.wrong("action", ", ".join(_ACTIONS[kind]), action)
    for name, kinds in _USED_BY.items():
        if kind not in kinds and fields.data.get(name) is not None:
            _log.warning("%s has no effect on the step %s", fields.place(name), kind)
    is_shadow = bool(fields.flag(SHADOW)) or shadow
    threshold = fields.number("threshold", most=1.0)
    step = Step(
        kind=kind,  # type: ignore[arg-type]
        action="flag" if is_shadow else action,
        on=_sides(fields, kind),
        kinds=_choose(fields, "kinds", *_KINDS.get(kind, (KINDS, KINDS))),
        phrases=tuple(fields.items("phrases", [])),
        threshold=_THRESHOLDS.get(kind, 0.5) if threshold is None else threshold,
        topics=_topics(fields) if kind == "topics" else {},
        model=fields.text("model", DEFAULT_MODEL) if kind == "entities" else "",
        minilm_folder=minilm_folder,
    )
    if kind == "phrases" and not all(isinstance(p, str) and p.strip() for p in step.phrases):
        raise fields.wrong("phrases", "a list of phrases", list(step.phrases))
    if kind == "phrases" and not step.phrases:
        raise fields.missing("phrases")
    fields.done()
    return step


def _sides(fields: Fields, kind: str) -> tuple[str, ...]:
    sides = _choose(fields, "on", ("input", "output"), _SIDES[kind])
    if kind in _INPUT_ONLY and "output" in sides:
        path = fields.place("on")
        message = f"{path}: the step {kind} cannot scan answers"
        if kind != "injection":  # release 0.1 accepts it there, so startup must not fail
            raise BadRequest(message, "Remove this setting: the default is input.", path)
        _log.warning("%s; only the input is scanned", message)
        return tuple(side for side in sides if side != "output")
    return sides


def _topics(fields: Fields) -> dict[str, tuple[str, ...]]:
    lists = fields.mapping("topics").items()
    topics = {name: tuple(texts) if isinstance(texts, list) else () for name, texts in lists}
    sentences = [each for examples in topics.values() for each in examples]
    if (
        not topics
        or not all(isinstance(name, str) for name in topics)
        or not all(topics.values())
        or not all(isinstance(s, str) and s.strip() for s in sentences)
    ):
        raise fields.wrong("topics", "names, each with a list of examples", dict(topics))
    return topics


def _choose(
    fields: Fields, name: str, choices: tuple[str, ...], default: tuple[str, ...]
) -> tuple[str, ...]:
    chosen = fields.items(name, list(default))
    if not chosen or not set(chosen) <= set(choices):
        raise fields.wrong(name, f"one or more of {', '.join(choices)}", chosen)
    return tuple(chosen)
