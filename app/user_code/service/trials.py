"""Tries the Python functions in a plan or a draft on sample rows.

Call it only after checking that the caller may run the code and read the sources.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from importlib.metadata import version
from typing import Any

from tondo.app.catalog.definitions import extract_definitions
from tondo.app.catalog.resources import Resource
from tondo.app.installation.compose import Platform
from tondo.features.definitions.library import Library
from tondo.features.definitions.user_code import functions_in
from tondo.features.definitions.views import FeatureView
from tondo.features.errors import DefinitionError
from tondo.features.language.python_calls import spec_of
from tondo.features.offline.function_samples import CallSite, Sample, call_sites, sample_arguments
from tondo.features.user_code.failures import FunctionUnavailable
from tondo.features.user_code.findings import Finding
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.user_code.trial import TrialReport, try_function
from tondo.features.user_code.unpinned import missing_pins
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import structural_key


def try_resources(platform: Platform, resources: Sequence[Resource]) -> list[str]:
    """Returns warnings about functions. Raises DefinitionError if a new function is refused.

    One that is already applied only gets a warning, so that it does not block other changes.
    """
    with platform.catalog() as catalog:
        applied = list(extract_definitions(catalog.resources()))
    trials = _Trials(platform, extract_definitions(resources), applied, functions_in(applied))
    for definition in extract_definitions(resources):
        trials.check(definition)
    return trials.warnings


def try_drafts(platform: Platform, library: Library, drafts: Sequence[Any]) -> list[str]:
    """Like ``try_resources``, for the unapplied views and services of a join."""
    warnings = []
    for draft in drafts:  # one at a time, because drafts may share a name
        trials = _Trials(platform, [draft], [*drafts, *library.definitions()], ())
        trials.check(draft)
        warnings += trials.warnings
    return warnings


class _Trials:
    """Tries each distinct call once. Rows are sampled only from the sources of ``definitions``."""

    def __init__(
        self,
        platform: Platform,
        definitions: Iterable[Any],
        context: Iterable[Any],
        applied_functions: Collection[FunctionSpec],
    ) -> None:
        self.warnings: list[str] = []
        self._platform, self._applied_functions = platform, applied_functions
        self._tried_calls: set[Any] = set()
        self._library = platform.with_table_schemas(_extend(Library(), definitions))
        self._sources = self._library.sources()
        _extend(self._library, context)  # for the types of the features that request views read

    def check(self, definition: Any) -> None:
        if isinstance(definition, FeatureView) and definition.source.is_open:
            definition = self._library.view(definition.name)
        for site in call_sites(self._library, definition):
            spec = spec_of(site.call)
            key = spec, structural_key((site.call.args, site.condition)), site.source
            if key in self._tried_calls:
                continue
            self._tried_calls.add(key)
            report = self._try_call(site)
            if report.refusals and spec not in self._applied_functions:
                # The audit log redacts what follows this wording; see app/row_values.py.
                refusal = report.refusals[0]
                raise DefinitionError(
                    f"{site.label}: {spec.name} failed its trial run\n{refusal.message}",
                    refusal.hint,
                )
            for each in (*report.refusals, *report.warnings):
                text = f"{each.message.rstrip('.')}. {each.hint}"
                if not any(warning.endswith(text) for warning in self.warnings):
                    self.warnings.append(f"{site.label}: {text}")

    def _try_call(self, site: CallSite) -> TrialReport:
        spec, dtypes = spec_of(site.call), site.dtypes()
        if dtypes is None:
            message = (
                f"function {spec.name} cannot be tried until the types of its arguments are known"
            )
            return TrialReport(
                [Finding("type", message, "Add schema= to the source that it reads.")]
            )
        lake = self._platform.lake() if self._platform.has_lake else None
        try:
            sample = sample_arguments(site, dtypes, self._sources, lake)
        except FunctionUnavailable as error:  # another function computes its arguments
            return TrialReport([Finding("load", error.what, error.hint)])
        marker = self._platform.home.run / "function-trials" / _trial_id(spec, dtypes, sample)
        if marker.exists():
            return TrialReport()
        report = try_function(spec, dtypes, sample.columns)
        if sample.is_generated:
            report = _for_generated_rows(spec, report)
        if not report.refusals and (pins := missing_pins(spec.digest)):
            message = f"function {spec.name} uses libraries whose versions are not stored with it"
            report.warnings.append(
                Finding("unpinned", message, f"Add requirements={json.dumps(pins)}.")
            )
        if not (report.refusals or report.warnings) and self._platform.home.run.parent.exists():
            with suppress(OSError):  # it only saves time
                marker.parent.mkdir(parents=True, exist_ok=True)
                marker.touch()
        return report


def _extend(library: Library, definitions: Iterable[Any]) -> Library:
    for definition in definitions:
        with suppress(DefinitionError):  # it conflicts with one that takes precedence
            library.add(definition)
    return library


def _trial_id(spec: FunctionSpec, dtypes: Sequence[DType], sample: Sample) -> str:
    values = [column.to_pylist() for column in sample.columns]
    return hashlib.sha256(ascii((version("tondo"), spec, dtypes, values)).encode()).hexdigest()


def _for_generated_rows(spec: FunctionSpec, report: TrialReport) -> TrialReport:
    """Adjusts a report for arguments that the function may never get in practice."""
    row = ", ".join(f'"{parameter.name}": …' for parameter in spec.parameters)
    hint = (
        "These rows were generated, because no stored rows fit. To try real ones instead, add two "
        f"or more: @f.function(examples=[{{{row}}}, …])."
    )

    def explain(findings: Iterable[Finding]) -> Iterator[Finding]:
        for each in findings:
            depends_on_rows = each.kind in (
                "always_fails",
                "crash",
                "exception",
                "memory",
                "timeout",
            )
            yield replace(each, hint=f"{each.hint} {hint}") if depends_on_rows else each

    return TrialReport([*explain(report.refusals)], [*explain(report.warnings)], report.row_count)
