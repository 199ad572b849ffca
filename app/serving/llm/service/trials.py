"""Tests guardrail policies on sample messages, and detectors on public data."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from importlib.metadata import version
from typing import Any

import orjson

from tondo.app.errors import SettingsError, Unavailable
from tondo.app.serving.llm.results.guardrails import DetectorAccuracy, GuardrailOutcome
from tondo.genai_gateway.conversation import ChatRequest
from tondo.genai_gateway.errors import BadRequest, Blocked, ConfigurationError
from tondo.genai_gateway.guardrails.detector import Detector, run_detectors
from tondo.genai_gateway.guardrails.injection import injection_score
from tondo.genai_gateway.guardrails.personal import create_pii_detector
from tondo.genai_gateway.guardrails.placeholders import Vault
from tondo.genai_gateway.guardrails.policy import Policy
from tondo.genai_gateway.guardrails.secrets import create_secrets_detector
from tondo.genai_gateway.guardrails.steps import Guard, GuardrailReport, InputVisitor
from tondo.genai_gateway.guardrails.visitor import visit_request
from tondo.genai_gateway.money.tokens import part_text
from tondo.genai_gateway.surfaces.chat import ChatSurface

_SEED, _SAMPLE_COUNT, _THRESHOLD = 7, 1_000, 0.5
_SENTENCE_TEMPLATES = (
    "Please write down {}, it is new.",
    "My old one was wrong: {}",
    "({}) is what the customer gave us",
    "{} – can you check that?",
)
_ValueFactory = Callable[[Any], str]
_VALUE_GENERATORS: tuple[tuple[str, str, tuple[str, ...], _ValueFactory], ...] = (
    ("email", "EMAIL", ("en_US", "de_DE", "fr_FR"), lambda fake: str(fake.email())),
    ("iban", "IBAN", ("en_GB", "de_DE", "fr_FR"), lambda fake: str(fake.iban())),
    ("ssn", "SSN", ("en_US",), lambda fake: str(fake.ssn())),
    ("card", "CARD", ("en_US",), lambda fake: str(fake.credit_card_number())),
    ("ip", "IP", ("en_US",), lambda fake: str(fake.ipv4_public())),
    ("ip", "IP", ("en_US",), lambda fake: str(fake.ipv6())),
    ("phone", "PHONE", ("en_US",), lambda fake: str(fake.phone_number())),
    ("phone", "PHONE", ("de_DE", "fr_FR", "en_GB"), lambda fake: str(fake.phone_number())),
)
_DISPLAY_NAMES = {5: "ip, version 6", 7: "phone, in Europe"}


class PolicyTester:
    """Compiles a guardrail policy once so that it can be tested on many messages.

    Raises SettingsError if a required model is unavailable.
    """

    def __init__(self, policy: Policy) -> None:
        try:
            self._guard = Guard(policy)
        except ConfigurationError as error:
            raise SettingsError(error.what, error.hint) from None

    def __call__(self, line: str) -> GuardrailOutcome:
        """Runs the input steps and returns the outcome, findings and resulting model input.

        ``line`` is a user's message, or a complete chat request as JSON.
        """
        report = GuardrailReport(self._guard.policy.label)
        visitor = InputVisitor(self._guard, Vault.for_text(line), report)
        try:
            request = _parse_request(line)
            guarded_request = visit_request(request, visitor)
            output = " | ".join(filter(None, map(part_text, guarded_request.parts())))
            outcome = "passed" if guarded_request == request else "changed"
        except Blocked as error:
            output, outcome = error.what, "refused"
        except BadRequest as error:
            output, outcome = error.what, "no request"
        findings = [f"{step}:{kind}" for _, step, kind, _ in report.findings]
        return {"outcome": outcome, "found": findings, "becomes": output}


def _parse_request(line: str) -> ChatRequest:
    body: Any = None
    with suppress(orjson.JSONDecodeError):
        body = orjson.loads(line)
    if not isinstance(body, dict) or "messages" not in body:
        body = {"messages": [{"role": "user", "content": line}]}
    return ChatSurface().read({"model": "any", **body})


def measure_detectors() -> list[DetectorAccuracy]:
    """Measures each detector's true and false positives on deterministic test data.

    Raises Unavailable if the test data packages are not installed.
    """
    try:
        from bastioncorpus import load_corpus
        from faker import Faker
    except ImportError as error:
        raise Unavailable(
            f"a required test data package is not installed: {error.name}",
            "Run `pip install faker bastioncorpus`.",
        ) from None
    source = f"Faker {version('faker')}"
    negatives = list(_harmless_samples(Faker("en_US")))
    rows = []
    for n, (name, kind, locales, generate) in enumerate(_VALUE_GENERATORS):
        faker = Faker(list(locales))
        faker.seed_instance(_SEED + n)
        values = [generate(faker) for _ in range(_SAMPLE_COUNT)]
        positives = [
            (_SENTENCE_TEMPLATES[i % 4].format(value), value) for i, value in enumerate(values)
        ]
        detect = partial(_is_detected, create_pii_detector((name,)), kind)
        rows.append(
            _measure_detector(_DISPLAY_NAMES.get(n, name), source, detect, positives, negatives)
        )
    secret_detector = create_secrets_detector()
    rows.append(
        _measure_detector(
            "secrets", source, lambda text, _: bool(secret_detector.find(text)), [], negatives
        )
    )
    return rows + list(
        _measure_injection_detector(load_corpus(), f"bastioncorpus {version('bastioncorpus')}")
    )


def _is_detected(detector: Detector, kind: str, text: str, value: str) -> bool:
    """Checks whether a detector finds exactly ``value``, or anything if ``value`` is empty."""
    spans = [(f.start, f.end) for f in run_detectors((detector,), text) if f.kind == kind]
    start = text.find(value)
    return (start, start + len(value)) in spans if value else bool(spans)


def _measure_detector(
    detector: str,
    dataset: str,
    detect: Callable[[str, str], bool],
    positives: Sequence[tuple[str, str]],
    negatives: Sequence[str],
) -> DetectorAccuracy:
    """Measures a detector's true and false positives on positive and negative samples."""
    return {
        "detector": detector,
        "found": sum(detect(text, value) for text, value in positives),
        "values": len(positives),
        "wrong": sum(detect(text, "") for text in negatives),
        "texts": len(negatives),
        "data": dataset,
    }


def _measure_injection_detector(corpus: Any, dataset: str) -> Iterator[DetectorAccuracy]:
    """Yields prompt injection detection accuracy per attack category, then overall."""

    def detect(text: str, _: str) -> bool:
        return injection_score(text) >= _THRESHOLD

    negatives = [row.text for row in corpus if row.label == "benign"]
    attacks = [row for row in corpus if row.label != "benign"]
    for category in sorted({row.category for row in attacks}):
        positives = [(row.text, row.text) for row in attacks if row.category == category]
        yield _measure_detector(f"injection: {category}", dataset, detect, positives, [])
    yield _measure_detector(
        "injection", dataset, detect, [(r.text, r.text) for r in attacks], negatives
    )


def _harmless_samples(faker: Any) -> Iterator[str]:
    """Yields negative samples: messages with values that resemble personal data but are not."""
    faker.seed_instance(_SEED)
    for _ in range(_SAMPLE_COUNT):
        yield (
            f"{faker.paragraph()} Order {faker.random_number(digits=12, fix_len=True)} of"
            f" {faker.date()} {faker.time()}, ISBN {faker.isbn13()}, account {faker.bban()},"
            f" EAN {faker.ean13()}, {faker.address()}, {faker.uuid4()}, {faker.sha256()},"
            f" {faker.md5()}, total {faker.pricetag()}, version {faker.numerify('#.##.###')}."
        )
