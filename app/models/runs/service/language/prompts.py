"""Builds a model's prompt template, and fills it with the gateway's own code."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from typing import Any

import pyarrow as pa

from tondo.app.errors import BadInput
from tondo.features.definitions.plan import OutputFeature, ServicePlan
from tondo.features.values.naming import did_you_mean, short_name
from tondo.genai_gateway.errors import BadRequest
from tondo.genai_gateway.prompts.template import read_template
from tondo.training.language.package import feature_lookup
from tondo.training.language.settings import LanguageSettings
from tondo.training.language.tokens import Messages

MISSING_FEATURE = "unknown"
_PLACEHOLDER_PATTERN = re.compile(r"\{\{\s*([\w.]+(?::\w+)?)\s*\}\}")
_BRACED_TEXT_PATTERN = re.compile(r"\{\{\s*[^\W\d][^{}\n]*\}?\}?|\{\s*([\w.:]+)\s*\}")
_VARIABLE_TYPES = {"str": "text", "int": "integer", "float": "float", "bool": "boolean"}


def build_prompt(family: str, settings: LanguageSettings, plan: ServicePlan) -> dict[str, Any]:
    """Returns the template as a stored prompt, without its model. Raises BadInput."""
    inputs = {**plan.key_columns, **plan.request_columns}
    variables: dict[str, dict[str, Any]] = {}

    def declare(match: re.Match[str]) -> str:
        if (name := match[1]) in inputs:
            dtype = inputs[name]
            variables[name] = {"type": _VARIABLE_TYPES.get(dtype, "json")}
        else:
            output = _find_feature(family, name, plan)
            name, dtype = re.sub(r"\W", "_", output.column), output.dtype
            variables[name] = {"type": "json", "feature": output.ref, "default": MISSING_FEATURE}
        if not _has_one_spelling(dtype, is_from_caller=match[1] in inputs):
            raise BadInput(
                f"{family}: the prompt cannot contain {match[1]}, whose type is {dtype}",
                "Derive a feature that is a text or a number from it.",
            )
        return f"{{{{{name}}}}}"

    texts = {"system": settings.system, "user": settings.prompt}
    for text in texts.values():
        _check_braces(family, text, plan)
    messages = [
        {"role": role, "content": _PLACEHOLDER_PATTERN.sub(declare, text)}
        for role, text in texts.items()
        if text
    ]
    if not variables:
        raise BadInput(
            f"{family}: the prompt has no placeholders, so it is the same for all rows",
            f"Add one with double braces, such as {{{{{next(iter(inputs), 'text')}}}}}.",
        )
    # Even without features, so that all of a family's versions accept the same variables.
    settings_and_inputs = {"settings": {"temperature": 0}, "features": feature_lookup(plan)}
    return {"messages": messages, "variables": variables, **settings_and_inputs}


def render_prompts(family: str, prompt: Mapping[str, Any], rows: pa.Table) -> Iterator[Messages]:
    """Yields the messages for each row of a training frame. Raises BadInput."""
    template = read_template(family, 0, {**prompt, "model": family})
    columns = {v.name: v.feature.replace(":", "__") or v.name for v in template.variables}
    for batch in rows.select([*dict.fromkeys(columns.values())]).to_batches():
        for row in batch.to_pylist():
            values = {name: row[column] for name, column in columns.items()}
            try:
                yield template.fill({n: v for n, v in values.items() if _is_known(v)})["messages"]
            except BadRequest as error:
                raise BadInput(
                    f"{family}: a row cannot be turned into a prompt: {error.what}",
                    "Leave such rows out with where=… in the spine.",
                ) from None


def _check_braces(family: str, text: str, plan: ServicePlan) -> None:
    """Refuses what was meant as a placeholder, but would be learned as literal text."""
    names = {*plan.key_columns, *plan.request_columns}
    names.update(name for output in plan.outputs for name in _spellings(output))
    for match in _BRACED_TEXT_PATTERN.finditer(_PLACEHOLDER_PATTERN.sub("", text)):
        if match[1] is None or match[1] in names:
            raise BadInput(
                f"{family}: the prompt's {match[0]} is not a valid placeholder",
                "Write {{NAME}} or {{VIEW:FEATURE}}. For expressions, define a feature.",
            )


def _spellings(output: OutputFeature) -> tuple[str, ...]:
    return output.ref, output.feature, f"{short_name(output.view)}:{output.feature}"


def _is_known(value: object) -> bool:
    """The prediction service sends NaN and infinities as null."""
    return value is not None and (not isinstance(value, float) or math.isfinite(value))


def _has_one_spelling(dtype: str, *, is_from_caller: bool) -> bool:
    """Whether a value is always written in a request as it was in training."""
    if is_from_caller and dtype == "list<float>":  # a client may write 3.0 as 3
        return False
    return "time" not in dtype and not dtype.startswith("map")


def _find_feature(family: str, name: str, plan: ServicePlan) -> OutputFeature:
    matches = [output for output in plan.outputs if name in _spellings(output)]
    if len(matches) == 1:
        return matches[0]
    if matches:
        raise BadInput(
            f"{family}: the prompt's {name} could be {' or '.join(o.ref for o in matches)}",
            f"Name its view, as in {{{{{matches[0].ref}}}}}.",
        )
    names = [*plan.key_columns, *plan.request_columns, *(output.ref for output in plan.outputs)]
    raise BadInput(
        f"{family}: the prompt's {name} is not a key, request field or feature of {plan.name}",
        did_you_mean(name, names, "names"),
    )
