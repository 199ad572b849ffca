"""Applies a policy's steps to complete and streamed text."""

from __future__ import annotations

import threading
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2b
from typing import Any

from tondo.genai_gateway.conversation import TOKEN_IDS
from tondo.genai_gateway.errors import Blocked, GatewayError
from tondo.genai_gateway.events import Event
from tondo.genai_gateway.guardrails.detector import (
    Detector,
    Finding,
    replace_findings,
    run_detectors,
)
from tondo.genai_gateway.guardrails.entities import EntityDetector
from tondo.genai_gateway.guardrails.injection import injection_score
from tondo.genai_gateway.guardrails.personal import create_pii_detector
from tondo.genai_gateway.guardrails.phrases import PhraseDetector
from tondo.genai_gateway.guardrails.placeholders import PlaceholderRestorer, Vault
from tondo.genai_gateway.guardrails.policy import Policy, Step
from tondo.genai_gateway.guardrails.scanning import FindingReplacer, StreamScanner
from tondo.genai_gateway.guardrails.schema import SchemaCheck
from tondo.genai_gateway.guardrails.secrets import create_secrets_detector
from tondo.genai_gateway.guardrails.topics import TopicClassifier
from tondo.genai_gateway.guardrails.visitor import Visitor

_ANSWER_PATH = "the answer"
_BLOCKED_HINTS = {
    "pii": "Remove personal data from the request.",
    "entities": "Remove names from the request.",
    "secrets": "Remove secrets from the request, and rotate any that were exposed.",
    "injection": "Remove text that tells the model to ignore its instructions.",
    "phrases": "The operator has blocked this topic. Remove it from the request.",
    "topics": "The operator has blocked this topic. Remove it from the request.",
}
# The fields that whole-text steps scan. Prompts and retrieval can bring injections into the
# instructions too. Topics are allowed there, because operators may have to mention them.
_SCANNED_FIELDS = {
    "injection": ("messages", "input", "instructions"),
    "topics": ("messages", "input"),
}
# Shorter texts are not cached: scanning them is fast, and caching them would waste memory.
_MIN_CACHED_LENGTH = 512

FindFunction = Callable[[str], list[Finding]]


class FindingCache:
    """An LRU cache of scan results, which avoids rescanning the chat history on every turn.

    It stores digests, never the text. Strings shorter than ``min_length`` are not cached. Two
    threads may scan the same text at the same time.
    """

    def __init__(self, find: FindFunction, most: int = 4_096, min_length: int = 0) -> None:
        self._find = find
        self._min_length = min_length
        self._max_entries = most
        self._findings: OrderedDict[bytes, list[Finding]] = OrderedDict()
        self._lock = threading.Lock()

    def __call__(self, text: str) -> list[Finding]:
        """Returns the findings in ``text``, from the cache if possible."""
        if len(text) < self._min_length:
            return self._find(text)
        digest = blake2b(text.encode("utf-8", "surrogatepass"), digest_size=16).digest()
        with self._lock:
            if digest in self._findings:
                self._findings.move_to_end(digest)
                return self._findings[digest]
        findings = self._find(text)
        with self._lock:
            self._findings[digest] = findings
            if len(self._findings) > self._max_entries:
                self._findings.popitem(last=False)
        return findings


@dataclass(frozen=True, slots=True)
class CompiledStep:
    """A compiled policy step. Without a ``detector``, it classifies the text as a whole."""

    step: Step
    find: FindFunction
    detector: Detector | None = None

    @classmethod
    def from_step(cls, step: Step) -> CompiledStep:
        """Compiles a policy step, loading its detector or classifier."""
        if step.kind == "topics":
            classifier = TopicClassifier(step.topics, step.threshold, step.minilm_folder)
            return cls(step, FindingCache(partial(_classify, classifier)))
        if step.kind == "injection":
            detect = partial(_classify, partial(_detect_injection, threshold=step.threshold))
            return cls(step, FindingCache(detect, min_length=_MIN_CACHED_LENGTH))
        detector = _create_detector(step)
        min_length = 0 if step.kind == "entities" else _MIN_CACHED_LENGTH
        return cls(
            step, FindingCache(partial(run_detectors, (detector,)), min_length=min_length), detector
        )

    @property
    def is_slow(self) -> bool:
        """Whether the step runs a model, which would block the event loop."""
        return self.step.kind in ("entities", "topics")

    @property
    def is_conclusive(self) -> bool:
        """Whether the step's findings are reliable regardless of context.

        Only such findings are blocked in IDs and across message parts, where an apparent person
        name may be a false positive.
        """
        return self.detector is not None and self.step.is_enforcing and self.step.kind != "entities"


def _classify(classifier: Callable[[str], str], text: str) -> list[Finding]:
    """Runs a classifier and reports any match as a finding that spans the whole text."""
    kind = classifier(text)
    return [Finding(kind, 0, len(text))] if kind else []


def _detect_injection(text: str, threshold: float) -> str:
    return "INJECTION" if injection_score(text) >= threshold else ""


def _create_detector(step: Step) -> Detector:
    if step.kind == "pii":
        return create_pii_detector(step.kinds)
    if step.kind == "entities":
        return EntityDetector(step.kinds, step.model)
    return create_secrets_detector() if step.kind == "secrets" else PhraseDetector(step.phrases)


@dataclass(slots=True)
class GuardrailReport:
    """Counts of a request's guardrail findings, for the audit log and metrics. Stores no text."""

    policy: str
    texts: int = 0
    characters: int = 0
    unread: Counter[str] = field(default_factory=Counter)
    findings: Counter[tuple[str, str, str, str]] = field(default_factory=Counter)

    def note(self, side: str, step: Step, kind: str) -> None:
        """Increments the finding count for a side (input or output), step, kind and action."""
        self.findings[side, step.kind, kind, step.action] += 1

    def data(self) -> dict[str, object]:
        """Returns the report as a JSON-serializable dict."""
        return {
            "policy": self.policy,
            "texts": self.texts,
            "characters": self.characters,
            "unread": dict(self.unread),
            "found": {"/".join(key): count for key, count in self.findings.items()},
        }


class Guard:
    """A compiled guardrail policy, reused across requests."""

    def __init__(self, policy: Policy) -> None:
        self.policy = policy
        self.input = tuple(CompiledStep.from_step(step) for step in policy.on("input"))
        self.output = tuple(CompiledStep.from_step(step) for step in policy.on("output"))
        self.slow = any(rule.is_slow for rule in self.input)


class InputVisitor(Visitor):
    """Applies a policy's input steps to each string in a request. Raises Blocked."""

    def __init__(self, guard: Guard, vault: Vault, report: GuardrailReport) -> None:
        self._guard = guard
        self._vault = vault
        self._report = report

    def text(self, text: str, place: str) -> str:
        self._report.texts += 1
        self._report.characters += len(text)
        for rule in self._guard.input:
            if rule.detector is not None or place.startswith(_SCANNED_FIELDS[rule.step.kind]):
                text = self._apply_step(rule, text, place)
        return text

    def name(self, text: str, place: str) -> str:
        for rule in self._guard.input:
            if rule.detector is not None and rule.is_conclusive:
                self._reject_findings(rule.step, run_detectors((rule.detector,), text), place)
        return text

    def check_boundary(self, before: str, after: str, place: str) -> None:
        for rule in self._guard.input:
            if rule.detector is None or not rule.is_conclusive:
                continue
            max_length = rule.detector.longest
            window, boundary = before[-max_length:] + after[:max_length], len(before[-max_length:])
            findings = [
                f for f in run_detectors((rule.detector,), window) if f.start < boundary < f.end
            ]
            self._reject_findings(rule.step, findings, f"{place}, across two parts")

    def unread(self, what: str, place: str) -> None:
        self._report.unread[what] += 1
        action, is_text = self._guard.policy.unread, what == TOKEN_IDS
        if self._guard.input and (action == "refuse" or (action == "pass-media" and is_text)):
            advice = " (in LangChain, set check_embedding_ctx_length=False)" if is_text else ""
            raise Blocked(
                f"policy {self._guard.policy.label} blocked content that it cannot scan:"
                f" {what} in {place}",
                f"Send only text{advice}, or use a model whose policy sets `unread: pass`.",
            )

    def _apply_step(self, rule: CompiledStep, text: str, path: str) -> str:
        step, findings = rule.step, rule.find(text)
        if not findings:
            return text
        for finding in findings:
            self._report.note("input", step, finding.kind)
        if step.action == "refuse":
            raise _blocked_error(self._guard.policy, step, findings[0].kind, path)
        if step.action == "flag":
            return text
        return replace_findings(
            text, findings, lambda f, value: self._vault.placeholder_for(f.kind, value)
        )

    def _reject_findings(self, step: Step, findings: Iterable[Finding], path: str) -> None:
        for finding in findings:
            self._report.note("input", step, finding.kind)
            raise _blocked_error(self._guard.policy, step, finding.kind, path)


class OutputVisitor(Visitor):
    """Applies a policy's output steps to a complete response and restores placeholders."""

    def __init__(self, guard: Guard, vault: Vault, report: GuardrailReport) -> None:
        self._steps = [
            (rule.detector, _create_replacer(guard.policy, rule.step, report, is_json=False))
            for rule in guard.output
            if rule.detector is not None
        ]
        self._vault = vault
        self._report = report

    def text(self, text: str, place: str) -> str:
        for detector, replace in self._steps:
            text = replace_findings(text, run_detectors((detector,), text), replace)
        return self._vault.restore(text)

    def name(self, text: str, place: str) -> str:
        """Restores placeholders in an identifier without scanning it."""
        return self._vault.restore(text)

    def check_boundary(self, before: str, after: str, place: str) -> None:
        """Does nothing, because clients display response parts separately."""

    def unread(self, what: str, place: str) -> None:
        self._report.unread[what] += 1


class StreamFilter:
    """Base class for stream guardrails. The stream must stop once ``failure`` is set."""

    def __init__(
        self, guard: Guard, vault: Vault, report: GuardrailReport, schema_check: SchemaCheck | None
    ) -> None:
        self._guard = guard
        self._vault = vault
        self._report = report
        self._check = schema_check
        self._channels: dict[tuple[Any, ...], TextChannel] = {}
        self.failure: GatewayError | None = None

    def filter_events(self, events: list[Event]) -> list[Event]:
        """Filters a batch of events. Buffered text is returned with a later batch."""
        raise NotImplementedError

    def _open_channel(self, key: tuple[Any, ...], is_json: bool) -> TextChannel:
        """Creates and registers the channel for a new text field."""
        channel = self._channels[key] = TextChannel(self._guard, self._vault, self._report, is_json)
        return channel


class TextChannel:
    """Scans one streamed text field, then restores its placeholders.

    If a step rejects the text, the error is stored in ``blocked``. Text already returned by
    ``feed`` or ``flush`` is safe to send, but the stream must then stop.
    """

    __slots__ = ("_restorer", "_scanners", "blocked")

    def __init__(self, guard: Guard, vault: Vault, report: GuardrailReport, is_json: bool) -> None:
        self._scanners = [
            StreamScanner(
                (rule.detector,), _create_replacer(guard.policy, rule.step, report, is_json)
            )
            for rule in guard.output
            if rule.detector is not None
        ]
        self._restorer = PlaceholderRestorer(vault, is_json) if len(vault) else None
        self.blocked: Blocked | None = None

    def feed(self, text: str) -> str:
        """Consumes a chunk and returns the text that is safe to send."""
        return self._filter(text, is_final=False)

    def end(self) -> str:
        """Filters and returns the remaining buffered text."""
        return self._filter("", is_final=True)

    def _filter(self, text: str, is_final: bool) -> str:
        for scanner in self._scanners:
            text = scanner.feed(text) + (scanner.end() if is_final else "")
            if scanner.blocked is not None:
                self.blocked = self.blocked or scanner.blocked
                is_final = True
        if self._restorer is not None:
            text = self._restorer.feed(text) + (self._restorer.end() if is_final else "")
        return text


def _blocked_error(policy: Policy, step: Step, kind: str, path: str) -> Blocked:
    """Builds a Blocked error with the finding's kind and path, but never its text."""
    hint = "Rephrase the request." if path == _ANSWER_PATH else _BLOCKED_HINTS[step.kind]
    return Blocked(f"policy {policy.label} blocked {kind} ({step.kind}) in {path}", hint)


def _create_replacer(
    policy: Policy, step: Step, report: GuardrailReport, is_json: bool
) -> FindingReplacer:
    def replace(finding: Finding, value: str) -> str:
        report.note("output", step, finding.kind)
        if step.action == "refuse":
            raise _blocked_error(policy, step, finding.kind, _ANSWER_PATH)
        if step.action == "flag":
            return value
        # In JSON, digits may be a number, which must remain valid.
        return "0" if is_json and value.isdigit() else f"[{finding.kind} REMOVED]"

    return replace
