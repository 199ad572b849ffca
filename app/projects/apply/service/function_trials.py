"""Tries the Python functions in a plan or a draft on sample rows.

Call it only after checking that the caller may run the code.
"""

from __future__ import annotations

import hashlib
import json
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, cached_property, partial
from importlib.metadata import version
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.app.access.roles import Identity
from tondo.app.catalog.definitions import extract_definitions
from tondo.app.catalog.resources import Resource
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.projects.apply.service.permissions import check_source_readable
from tondo.features.definitions.key_order import functions_read_in_order
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.user_code import functions_in
from tondo.features.definitions.views import FeatureView
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.language.python_calls import spec_of
from tondo.features.language.python_examples import generated_columns
from tondo.features.offline.function_samples import (
    CallSite,
    Sample,
    TimedRows,
    call_sites,
    can_sample,
    sample_arguments,
)
from tondo.features.user_code.capture.originals import find_original
from tondo.features.user_code.direct_calls import compare_with_original
from tondo.features.user_code.failures import FunctionUnavailable
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.user_code.trial import TrialReport, try_function
from tondo.features.user_code.unpinned import missing_pins
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import structural_key
from tondo.serving.errors import Forbidden

_MARKER_LIFETIME_S = 7 * 86_400


def try_resources(
    platform: MetadataAndLake, caller: Identity, resources: Sequence[Resource]
) -> list[Finding]:
    """Returns warnings about functions. Raises DefinitionError if a new function is refused.

    One that is already applied only gets a warning, so that it does not block other changes.
    """
    with platform.catalog() as catalog:
        applied = list(extract_definitions(catalog.resources()))
    trials = _Trials(
        platform, caller, extract_definitions(resources), applied, functions_in(applied)
    )
    for definition in extract_definitions(resources):
        trials.check(definition)
    return trials.warnings


def try_drafts(
    platform: MetadataAndLake,
    caller: Identity,
    library: Library,
    drafts: Sequence[Any],
    spine: pa.Table | None,
    time_column: str,
) -> list[Finding]:
    """Like ``try_resources``, for the unapplied views and services of a join."""
    with platform.catalog() as catalog:
        applied_functions = functions_in(extract_definitions(catalog.resources()))
    warnings, context = [], [*drafts, *library.definitions()]
    rows = None if spine is None else TimedRows(spine, time_column)
    for draft in drafts:  # one at a time, because drafts may share a name
        trials = _Trials(platform, caller, [draft], context, applied_functions, rows)
        trials.check(draft)
        warnings += trials.warnings
    return warnings


class _Trials:
    """Tries each distinct call once, on the sources of ``definitions`` that the caller may read.

    Those exclude, for example, the source behind a view that another project shares.
    """

    def __init__(
        self,
        platform: MetadataAndLake,
        caller: Identity,
        definitions: Iterable[Any],
        context: Iterable[Any],
        applied_functions: Collection[FunctionSpec],
        spine: TimedRows | None = None,
    ) -> None:
        self.warnings: list[Finding] = []
        self._platform, self._applied_functions = platform, applied_functions
        self._spine, self._is_readable = spine, cache(partial(_is_readable, platform, caller))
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
                if not any(str(warning).endswith(str(each)) for warning in self.warnings):
                    self.warnings.append(each.about(spec.name, f"{site.label}: "))

    @cached_property
    def _functions_read_in_order(self) -> set[FunctionSpec]:
        return functions_read_in_order(self._library.definitions())

    def _try_call(self, site: CallSite) -> TrialReport:
        spec, dtypes = spec_of(site.call), site.dtypes()
        if dtypes is None:
            message = (
                f"function {spec.name} cannot be tried until the types of its arguments are known"
            )
            return TrialReport(
                [Finding("function-unusable", message, "Add schema= to the source that it reads.")]
            )
        lake = self._platform.lake() if self._platform.has_lake else None
        sources = (s for s in self._sources if can_sample(site, s) and self._is_readable(s))
        try:
            sample = sample_arguments(site, dtypes, sources, lake, self._spine)
        except FunctionUnavailable as error:  # another function computes its arguments
            return TrialReport([Finding("function-unusable", error.what, error.hint)])
        trial_id = _trial_id(spec, dtypes, sample)
        order_matters = spec in self._functions_read_in_order
        report = self._unless_passed(
            trial_id + "-ordered" * order_matters,
            partial(_run_trial, spec, dtypes, sample, order_matters),
        )
        if not report.refusals and (original := find_original(spec.digest)):

            def compare() -> TrialReport:
                difference = compare_with_original(original, spec, dtypes, sample.columns)
                return TrialReport([difference] if difference else [])

            # It looks for edits that keep the function's digest, so any edit repeats it.
            comparison = self._unless_passed(f"{trial_id}-{original.project_digest}", compare)
            report.refusals += comparison.refusals
        return report

    def _unless_passed(self, name: str, check: Callable[[], TrialReport]) -> TrialReport:
        marker = self._platform.home.run / "function-trials" / name
        if marker.exists():
            return TrialReport()
        report = check()
        if not (report.refusals or report.warnings) and self._platform.home.run.parent.exists():
            with suppress(OSError):  # it only saves time
                marker.parent.mkdir(parents=True, exist_ok=True)
                marker.touch()
                _prune_markers(marker.parent)
        return report


def _run_trial(
    spec: FunctionSpec, dtypes: Sequence[DType], sample: Sample, order_matters: bool
) -> TrialReport:
    if sample.is_generated:
        report = _for_generated_rows(spec, try_function(spec, dtypes, sample.columns))
    else:
        report = try_function(spec, dtypes, sample.columns, generated_columns(spec, dtypes))
    report.warnings = [
        w for w in report.warnings if order_matters or w.code != "function-key-order"
    ]
    if not report.refusals and (pins := missing_pins(spec.digest, report.pickled_modules)):
        message = f"function {spec.name} uses libraries whose versions are not stored with it"
        report.warnings.append(
            Finding("function-unpinned", message, f"Add requirements={json.dumps(pins)}.")
        )
    return report


def _prune_markers(folder: Path) -> None:
    oldest_time = time.time() - _MARKER_LIFETIME_S
    for marker in folder.iterdir():
        if marker.stat().st_mtime < oldest_time:
            marker.unlink()


def _is_readable(platform: MetadataAndLake, caller: Identity, source: Source) -> bool:
    try:
        check_source_readable(platform, caller, source)
    except Forbidden:
        return False
    return True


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
        "Rows were generated, because no stored rows fit. To try real ones instead, add two "
        f"or more: @f.function(examples=[{{{row}}}, …])."
    )

    def explain(findings: Iterable[Finding]) -> Iterator[Finding]:
        for each in findings:
            full_hint = f"{each.hint} {hint}" if each.code == "function-fails" else each.hint
            yield Finding(each.code, each.message, full_hint)

    # Raising an error on made-up values proves nothing, unlike a crash or a wrong type.
    if report.fails_on_all_rows and not spec.examples:
        message = f"function {spec.name} was not tried, because it rejects all generated rows"
        return replace(report, refusals=[], warnings=[Finding("function-fails", message, hint)])
    return replace(
        report, refusals=[*explain(report.refusals)], warnings=[*explain(report.warnings)]
    )
