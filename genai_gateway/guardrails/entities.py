"""Named entity recognition with Presidio and spaCy.

The extra ``names`` installs both. Recognition needs the full text, so it applies to
requests but not to streams. It takes milliseconds, compared with microseconds for a regex.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Iterator
from importlib.util import find_spec
from typing import Any

from tondo.genai_gateway.errors import ConfigurationError
from tondo.genai_gateway.guardrails.detector import Detector, Finding, remove_overlaps
from tondo.genai_gateway.guardrails.placeholders import PLACEHOLDER_PREFIX

ENTITY_KINDS = ("location", "organization", "person")
DEFAULT_MODEL = "en_core_web_sm"
_PLACEHOLDER_PATTERN = re.compile(rf"{PLACEHOLDER_PREFIX}\w*")
_WORD_SPAN_PATTERN = re.compile(r"\w(?:.*\w)?", re.DOTALL)


class EntityDetector(Detector):
    """Finds named entities: people, locations and organizations."""

    def __init__(self, kinds: tuple[str, ...], model: str) -> None:
        self._kinds = [kind.upper() for kind in kinds]
        self._language = model[:2]
        self._analyzer = _open_analyzer(model, self._language)
        self._lock = threading.Lock()

    def find(self, text: str) -> list[Finding]:
        if text.isascii() and text.lower() == text:
            return []
        with self._lock:
            results = self._analyzer.analyze(text, language=self._language, entities=self._kinds)
        entities = [Finding(result.entity_type, result.start, result.end) for result in results]
        return remove_overlaps(
            [part for entity in entities for part in exclude_placeholders(entity, text)]
        )

    def partial_match_start(self, text: str) -> int:
        return 0  # later text can change how any earlier word is classified


def exclude_placeholders(finding: Finding, text: str) -> Iterator[Finding]:
    """Yields the parts of a finding outside placeholders, which models can mistake for names."""
    start = finding.start
    for placeholder in _PLACEHOLDER_PATTERN.finditer(text):
        if placeholder.end() > start and placeholder.start() < finding.end:
            yield from _trim_to_words(finding.kind, text, start, placeholder.start())
            start = placeholder.end()
    yield from _trim_to_words(finding.kind, text, start, finding.end)


def _trim_to_words(kind: str, text: str, start: int, end: int) -> Iterator[Finding]:
    match = _WORD_SPAN_PATTERN.search(text, start, end) if start < end else None
    if match is not None:
        yield Finding(kind, match.start(), match.end())


def _open_analyzer(model: str, language: str) -> Any:
    # Presidio would download a missing model without asking.
    for package in ("presidio_analyzer", model):
        if find_spec(package) is None:
            raise ConfigurationError(
                f"the entities guardrail requires {package}, which is not installed",
                f"Run `pip install presidio-analyzer`, then `python -m spacy download {model}`.",
            )
    from presidio_analyzer import AnalyzerEngine, RecognizerRegistry
    from presidio_analyzer.nlp_engine import SpacyNlpEngine
    from presidio_analyzer.predefined_recognizers import SpacyRecognizer

    engine = SpacyNlpEngine(models=[{"lang_code": language, "model_name": model}])
    engine.load()
    recognizer = SpacyRecognizer(supported_language=language)
    registry = RecognizerRegistry([recognizer], supported_languages=[language])
    return AnalyzerEngine(registry=registry, nlp_engine=engine, supported_languages=[language])
