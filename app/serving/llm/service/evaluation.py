"""Evaluates versions of a prompt with the running gateway, and stores the results."""

from __future__ import annotations

import hashlib
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import orjson
import yaml

from tondo.app.errors import AppError, BadInput
from tondo.app.serving.llm.service.gateway_client import LlmClient
from tondo.features.values.yaml_text import (
    read_yaml_text,
    unquoted_to_json,
    unquoted_to_strings,
    yaml_source,
)
from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.prompts.evaluation import (
    EvaluationRun,
    EvaluationRunStore,
    GradedOutput,
    Grader,
    ScoreDifference,
    compare_scores,
    create_llm_judge,
    create_schema_grader,
    evaluate,
    grade_exact_match,
    grade_regex_match,
)
from tondo.genai_gateway.prompts.template import PromptTemplate

GRADER_NAMES = ("exact", "regex", "schema", "judge")
_MAX_REASONS = 5


@dataclass(frozen=True, slots=True)
class GraderConfig:
    """Grader configuration: the grader type, plus a JSON schema or a judge model and rubric."""

    name: str = "exact"
    schema: Mapping[str, Any] | None = None
    judge: str = ""
    rubric: str = ""

    def build_grader(self, client: LlmClient) -> Grader:
        """Builds the grader. Raises BadInput if a required setting is missing."""
        if self.name == "schema":
            if self.schema is None:
                raise BadInput("the schema grader requires a JSON schema", "Add --schema FILE.")
            return create_schema_grader(dict(self.schema))
        if self.name == "judge":
            if not (self.judge and self.rubric):
                raise BadInput(
                    "the judge grader requires a model and a rubric", "Add --judge and --rubric."
                )
            return create_llm_judge(client.ask, self.judge, self.rubric)
        return grade_exact_match if self.name == "exact" else grade_regex_match

    def measure(self, cases: Sequence[Mapping[str, Any]]) -> str:
        """Returns a 16-digit SHA-256 fingerprint of the cases and grader settings."""
        grader_json = orjson.dumps([self.name, dict(self.schema or {}), self.judge, self.rubric])
        payload = orjson.dumps([list(cases), grader_json.decode()], option=orjson.OPT_SORT_KEYS)
        return hashlib.sha256(payload).hexdigest()[:16]


@dataclass(frozen=True, slots=True)
class VersionScore:
    """A prompt version's evaluation run, graded responses and baseline comparison."""

    run: EvaluationRun
    answers: Sequence[GradedOutput]
    against: EvaluationRun | None
    comparison: ScoreDifference | None


async def score_versions(
    templates: Sequence[PromptTemplate],
    cases: Sequence[Mapping[str, Any]],
    grader_config: GraderConfig,
    client: LlmClient,
    store: EvaluationRunStore,
    now: int,
    models: Sequence[str] = (),
) -> list[VersionScore]:
    """Evaluates prompt versions and stores the runs under timestamp ``now`` (UTC microseconds).

    ``models`` overrides the prompt's model, and every version runs on every model. The first run is
    the baseline for the rest, and is compared with another version's latest run on the same cases.
    Raises AppError at a run with a case that could not be graded, and does not store that run.
    """
    fingerprint, grader = grader_config.measure(cases), grader_config.build_grader(client)
    results: list[VersionScore] = []
    for template, model in product(templates, models or ("",)):
        build_request = partial(_build_request, template, model)
        questions = [
            {**case, "question": _render_question(template, case["variables"])} for case in cases
        ]
        responses = await evaluate(build_request, questions, grader, client.ask)
        _require_grades(template, model, responses)
        scores = tuple(response.grade.score for response in responses)
        run = EvaluationRun(
            prompt=template.name,
            version=template.version,
            measure=fingerprint,
            at=now + len(results),  # runs are keyed by timestamp, so each must be unique
            scores=scores,
            failed=0,
            model=model or template.model,
        )
        previous_runs = [
            stored_run
            for stored_run in store.runs(run.prompt)
            if stored_run.measure == fingerprint and stored_run.version != run.version
        ]
        baseline = results[0].run if results else previous_runs[-1] if previous_runs else None
        store.add(run)
        comparison = compare_scores(scores, baseline.scores) if baseline else None
        results.append(VersionScore(run, responses, baseline, comparison))
    return results


def _require_grades(
    template: PromptTemplate, model: str, responses: Sequence[GradedOutput]
) -> None:
    numbers_by_reason = defaultdict[str, list[int]](list)
    for number, response in enumerate(responses, 1):
        if response.failed:
            numbers_by_reason[response.grade.reason].append(number)
    if numbers_by_reason:
        count = sum(map(len, numbers_by_reason.values()))
        lines = [
            f"{count} of {len(responses)} cases could not be graded, so {template.label} has no"
            f" score on {model or template.model}:",
            *(f"case {numbers[0]}: {reason}" for reason, numbers in numbers_by_reason.items()),
        ]
        hint = "Fix the cause or remove these cases, and evaluate again."
        raise AppError("\n  ".join(lines[: _MAX_REASONS + 1]), hint)


def _build_request(
    template: PromptTemplate, model: str, variables: Mapping[str, Any]
) -> dict[str, Any]:
    prompt = {"id": template.name, "version": str(template.version), "variables": dict(variables)}
    return {"prompt": prompt, **({"model": model} if model else {})}


def _render_question(template: PromptTemplate, variables: Mapping[str, Any]) -> Any:
    """Renders a prompt for the judge model, falling back to the raw variables on failure."""
    try:
        return template.fill(variables)["messages"]
    except BadRequest:
        return variables


def read_cases(
    path: Path, grader_config: GraderConfig, templates: Sequence[PromptTemplate] = ()
) -> list[dict[str, Any]]:
    """Reads test cases (``variables`` and ``expected``) from a JSON Lines or YAML file.

    Variable types are taken from ``templates``. Raises BadInput if a case is invalid or is missing
    an ``expected`` value that the grader requires, or has a feature that a template looks up.
    """
    try:
        if path.suffix.lower() in (".jsonl", ".ndjson"):
            lines = path.read_text(encoding="utf-8-sig").split("\n")
            cases = [orjson.loads(line) for line in lines if line.strip()]
        else:
            cases = read_yaml_text(yaml_source(path))
    except (OSError, UnicodeDecodeError, ValueError, yaml.YAMLError) as error:
        raise BadInput(f"{path} cannot be read: {error}", "Use JSON Lines or YAML.") from None
    if not isinstance(cases, list) or not cases:
        raise BadInput(f"{path} must contain a non-empty list of cases", _CASE_FORMAT_HINT)
    text_variables = {
        v.name for template in templates for v in template.variables if v.type == "text"
    }
    for number, case in enumerate(cases, 1):
        if not isinstance(case, dict) or not isinstance(case.get("variables"), dict):
            raise BadInput(f"{path}: case {number} has no variables", _CASE_FORMAT_HINT)
        if grader_config.name in ("exact", "regex") and case.get("expected") is None:
            raise BadInput(f"case {number} has no expected output", _CASE_FORMAT_HINT)
        if grader_config.name == "regex":
            try:
                re.compile(str(case["expected"]))
            except re.error as error:
                message = f"{path}: case {number} expects an invalid regular expression: {error}"
                raise BadInput(message, "Escape special characters with a backslash.") from None
        variables = case["variables"]
        for template in templates:
            try:
                template.check_supplied(variables)
            except BadRequest as error:  # before any request is paid for
                raise BadInput(f"{path}: case {number}: {error.what}", error.hint) from None
        variables |= {
            name: unquoted_to_json(variables[name]) for name in variables.keys() - text_variables
        }
    return [unquoted_to_strings(case) for case in cases]


_CASE_FORMAT_HINT = 'Format each case as {"variables": {"flight": "UA1"}, "expected": "yes"}.'
