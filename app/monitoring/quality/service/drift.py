"""The monitor job: compares the features in a window with a version's training data.

For labeled and scored rows, features come from the same point-in-time join that built the
training set, so only the data can differ. For served requests, they are the values that the model
received.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import cache, partial
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.app.catalog.automation_rights import check_running_automation
from tondo.app.catalog.data_rights import project_identity
from tondo.app.catalog.resources import StoredResource, is_default_monitor
from tondo.app.catalog.selecting import FamilyScope, family_scopes, rule_applies_to
from tondo.app.catalog.served_models import label_delay
from tondo.app.catalog.specs import DRIFT, MonitorSpec, RuleSpec
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs import TrainingQuotas
from tondo.app.monitoring.quality.policy.retraining import (
    DriftEvidence,
    KeepModel,
    Retrain,
    RetrainingDecision,
    RetrainingPolicy,
    decide_retraining,
)
from tondo.app.monitoring.quality.results.drift import ColumnDrift, DriftCheck, DriftOmissions
from tondo.app.monitoring.quality.service.freshness import Freshness, check_freshness
from tondo.app.monitoring.quality.service.input_ledger import InputHistograms
from tondo.app.monitoring.quality.service.labeled_rows import read_labeled_rows
from tondo.app.monitoring.quality.service.recommenders import item_outputs
from tondo.app.monitoring.quality.service.scored_rows import read_scored_rows, tables_of_family
from tondo.app.monitoring.quality.service.segments import reference_rows, segment_histograms
from tondo.app.monitoring.quality.service.served_rows import input_histograms, read_served_rows
from tondo.app.monitoring.quality.service.training_rows import sample_training_rows
from tondo.app.monitoring.quality.service.watched_version import resolve_monitored_version
from tondo.app.operations.data_access import DataAccess
from tondo.app.times import format_time
from tondo.features.algebra.view import to_micros_array
from tondo.features.derived.side_tables import locate_plan
from tondo.features.durations import duration
from tondo.features.errors import DamagedData
from tondo.features.offline.shuffle.row_sample import RowSample
from tondo.features.reading.limits import list_some
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.naming import did_you_mean
from tondo.serving.errors import Forbidden
from tondo.serving.monitoring.calendar_columns import calendar_columns
from tondo.serving.monitoring.drift import (
    DriftPolicy,
    DriftReport,
    FeatureDrift,
    Histogram,
    check_segments,
)
from tondo.serving.monitoring.drift import check as compare
from tondo.serving.monitoring.indirect_strings import (
    compare_string_columns,
    indirect_string_columns,
)
from tondo.serving.monitoring.input_counts import (
    SCORE_COLUMN,
    histogram_from_counts,
    reference_histogram,
    score_name,
)
from tondo.training.package import Package, load_package
from tondo.training.package.baseline import values_for_binning
from tondo.training.package.columns import string_output_categories
from tondo.training.package.map_inputs import (
    with_maps_as_lists,
)
from tondo.training.package.scoring import score_table

DriftWindow = tuple[int, int]
"""A half-open interval [start, end) in UTC µs."""


@dataclass(frozen=True, slots=True)
class DriftResult:
    """The result of comparing a monitor's window with a version's training data.

    ``freshness`` has an entry per source if the monitor checks freshness. ``missing`` explains why
    the data may be incomplete. ``is_by_key`` is true if the monitor segments by an entity key.
    ``left_out`` describes the requests and columns that were excluded. ``sampled_from`` is the
    number of rows in the window if ``rows`` counts only a sample, and otherwise 0.
    """

    monitor: str
    family: str
    version: int
    window: DriftWindow
    rows: int
    report: DriftReport
    freshness: tuple[Freshness, ...] = ()
    missing: str = ""
    is_by_key: bool = False
    left_out: tuple[str, ...] = ()
    sampled_from: int = 0

    @property
    def evidence(self) -> DriftEvidence:
        """The summary that the retraining policy uses to make its decision."""
        # Omit entity keys, because these names are stored permanently in the run's history.
        drifted_columns = tuple(
            f"{entry.feature} for one {entry.segment.partition('=')[0]}"
            if self.is_by_key and entry.segment
            else entry.name
            for entry in self.report.drifted
        )
        stale_sources = tuple(entry.source for entry in self.freshness if entry.stale)
        return DriftEvidence(len(self.report.features), drifted_columns, stale_sources)

    @property
    def text(self) -> str:
        """A one-line summary of the result."""
        return "; ".join((self._summary(), *self.left_out))

    def _summary(self) -> str:
        prefix = f"{self.family}:{self.version}, {self.rows:,} rows"
        if self.sampled_from:
            prefix += f" sampled at random from {self.sampled_from:,}"
        if self.missing:
            prefix += f" ({self.missing})"
        if not self.rows:
            return f"{prefix}: the window has no data, so nothing was compared"
        if not self.evidence.compared:
            if self.report.score_failure and not self.report.skipped:
                return f"{prefix}: nothing was compared"
            return f"{prefix}: too few rows to compare any column"
        text = f"{prefix}: {len(self.evidence.drifted)} of {self.evidence.compared} columns drifted"
        if self.evidence.drifted:
            text += f": {self._format_drift()}"
        novel_features = (
            drift for drift in self.report.features if drift.novelty and not drift.segment
        )
        if reasons := [f"{drift.feature} has {drift.novelty}" for drift in novel_features]:
            text += f"; {list_some(reasons)}"
        if skipped_count := len(self.report.skipped):
            text += f"; {skipped_count} more columns or segments had too few rows to compare"
        return text

    def _format_drift(self) -> str:
        """Formats the drifted columns and their segments, largest drift first."""
        segments: dict[str, list[str]] = {}
        for feature in self.report.drifted:
            segments.setdefault(feature.feature, []).append(feature.segment)
        return list_some(
            [column + self._format_segments(names) for column, names in segments.items()]
        )

    def _format_segments(self, segments: Sequence[str]) -> str:
        labels = [segment for segment in segments if segment]
        if not labels:
            return ""
        if self.is_by_key:  # omit the keys: they cannot be erased from delivered alerts
            labels = [f"{len(labels)} distinct values of {labels[0].partition('=')[0]}"]
        return f" ({'overall and ' if '' in segments else ''}for {list_some(labels)})"

    def data(self) -> DriftCheck:
        """Returns the result as JSON-serializable data, most drifted columns first."""
        start, end = self.window
        omissions: DriftOmissions = {"leftOut": list(self.left_out)} if self.left_out else {}
        if self.sampled_from:
            omissions["sampledFrom"] = self.sampled_from
        return {
            "monitor": self.monitor,
            "family": self.family,
            "version": self.version,
            "from": format_time(start),
            "until": format_time(end),
            "rows": self.rows,
            "missing": self.missing,
            "compared": self.evidence.compared,
            "drifted": [feature.name for feature in self.report.drifted],
            "skipped": list(self.report.skipped),
            **omissions,
            "freshness": [source.data() for source in self.freshness],
            "columns": [_to_column_drift(feature) for feature in self.report.features],
        }


def check_drift(
    platform: MetadataAndLake, monitor: str, window: DriftWindow, on_progress: ProgressCallback
) -> DriftResult:
    """Compares a window's features and scores with the monitored version's training data.

    Raises NotFound if the monitor or version does not exist, and BadInput for an unknown column.
    """
    with platform.catalog() as catalog:
        resource = catalog.get("Monitor", monitor).resource
        spec = MonitorSpec.model_validate(resource.spec)
        family = catalog.find("ModelFamily", spec.family)
        with platform.gallery() as gallery:
            if spec.rows == "scored" and (tables := tables_of_family(platform, spec.family)):
                version, remarks = gallery.get(spec.family, tables[-1].version), list[str]()
            else:
                version, remarks = resolve_monitored_version(catalog, gallery, resource)
    if not is_default_monitor(resource):  # whose results quote no values
        DataAccess(platform, project_identity(resource.project)).require_versions([version])
    package = load_package(platform.artifacts().path(version.digest), version.digest)
    on_progress("read", 0, 2)
    string_columns = [
        name for name in indirect_string_columns(package) if _is_monitored(name, spec)
    ]
    uncovered: list[str] = []
    if package.manifest.candidates:  # its training rows are a sample that favors relevant items
        uncovered, string_columns = string_columns + ["segments"] * bool(spec.segment), []
        spec = spec.model_copy(update={"segment": ""})
    if string_columns:  # these columns are tested separately, so split alpha between the two tests
        spec = spec.model_copy(update={"alpha": spec.alpha / 2})
    read_rows = cache(partial(_read_window, platform, package, version.version, spec, window))
    uses_histograms = spec.rows == "served" and not spec.segment
    counts: InputHistograms | None = None
    coverage_warning, report, sampled_from = "", None, 0
    omissions = remarks if spec.rows == "served" else []
    if uses_histograms:
        counts, coverage_warning = input_histograms(platform, version.digest, window)
    if counts is not None:
        calendar_features = _skipped_calendar_columns(package, spec, counts.end - counts.start)
        uncovered += _uncovered_columns(package, spec, counts)
        report = compare_counts(package, counts, spec, calendar_features + uncovered)
    if counts is not None and report is not None:
        rows, actual_window = counts.rows, (counts.start, counts.end)
    else:
        (sample, time_column), training_rows = read_rows(), None
        table, sampled_from = sample.rows, sample.total if sample.is_partial else 0
        rows, actual_window = table.num_rows, window
        if uses_histograms:
            omissions.append("inputs were read from the prediction log, which omits /v2 requests")
        on_progress("compare", 1, 2)
        if spec.segment:
            folder, set_id = platform.home.training_sets, version.lineage.training_set
            baseline = reference_rows(
                folder, set_id, _column_name(spec.segment), is_refit=package.is_refit
            )
            training_rows = baseline.rows
            omissions += _describe_sample("segments", baseline, "training")
        calendar_features = _skipped_calendar_columns(
            package, spec, int(np.ptp(to_micros_array(table[time_column]))) if rows else 0
        )
        uncovered += _uncovered_columns(package, spec, None)
        report = compare_rows(package, table, spec, training_rows, calendar_features + uncovered)
    freshness = _check_sources(platform, package, spec, family, window, omissions)
    on_progress("done", 2, 2)
    if string_columns and rows:
        try:
            training_set = platform.home.training_sets / version.lineage.training_set
            sample = read_rows()[0]
            baseline = sample_training_rows(training_set, string_columns, is_refit=package.is_refit)
            report = report.merge(
                compare_string_columns(
                    string_columns, baseline.rows, sample.rows, _drift_policy(spec)
                )
            )
            omissions += _describe_sample(list_some(string_columns), baseline, "training")
            if not sampled_from:  # the other columns may have been counted in full
                omissions += _describe_sample(list_some(string_columns), sample, "logged")
        except NotFound as error:
            omissions.append(f"{list_some(string_columns)} could not be compared: {error.what}")
    if calendar_features and rows:
        omissions.append(f"the time range is too short to compare {list_some(calendar_features)}")
    if uncovered and rows:
        omissions.append(
            f"{list_some(uncovered)} could not be compared: a recommender's candidates are known "
            "only from the replicas' counts of its plain inputs (rows: served)"
        )
    if report.score_failure:
        omissions.append(f"scores could not be computed: {report.score_failure}")
    is_segmented_by_key = spec.segment in package.plan.key_columns or (
        bool(spec.segment) and any(spec.segment in e.keys for e in platform.library().entities())
    )
    return DriftResult(
        monitor,
        spec.family,
        version.version,
        actual_window,
        rows,
        report,
        freshness,
        coverage_warning,
        is_segmented_by_key,
        tuple(omissions),
        sampled_from,
    )


def _check_sources(
    platform: MetadataAndLake,
    package: Package,
    spec: MonitorSpec,
    family: StoredResource | None,
    window: DriftWindow,
    omissions: list[str],
) -> tuple[Freshness, ...]:
    """Measures the freshness of features and labels. Adds a label's delay to ``omissions``."""
    freshness: tuple[Freshness, ...] = ()
    sources = [
        view.view.source for view in locate_plan(platform.lake(), package.manifest.full_plan).views
    ]
    if spec.rows == "labelled" and (delay := label_delay(family.resource if family else None)):
        from tondo.app.monitoring.quality.service.outcomes import load_live_model

        labels = load_live_model(platform, spec.family).spine.window_labels()
        sources += [label.source for label in labels.values()]
        omissions.append(
            f"rows count once their label is complete, {duration(delay)} later "
            "(rows: served has no delay)"
        )
    if spec.freshness is not None:
        freshness = tuple(check_freshness(platform.lake(), sources, window[1], spec.freshness))
    return freshness


def _uncovered_columns(
    package: Package, spec: MonitorSpec, counts: InputHistograms | None
) -> list[str]:
    """Returns a recommender's columns that the counts, or else the rows, do not represent."""
    if package.manifest.candidates is None:
        return []
    names, of_items = _reference_histograms(package, spec), {SCORE_COLUMN, *item_outputs(package)}
    if counts is not None:
        return [name for name in names if name not in counts.counts]
    return [name for name in names if name.partition("[")[0] in of_items]


def _skipped_calendar_columns(package: Package, spec: MonitorSpec, period: int) -> list[str]:
    """Returns the calendar features to exclude from a drift check spanning ``period`` µs.

    Features that the monitor lists explicitly are never excluded.
    """
    explicit_columns = {_column_name(pattern) for pattern in spec.columns}
    candidates = _reference_histograms(package, spec).keys() - explicit_columns
    return [column for column in calendar_columns(package.plan, period) if column in candidates]


def compare_counts(
    package: Package, inputs: InputHistograms, spec: MonitorSpec, exclude: Sequence[str] = ()
) -> DriftReport | None:
    """Compares the replicas' input histograms with the package's training data.

    Returns None if a monitored column has no histogram. Raises BadInput if a pattern matches no
    column.
    """
    reference, window_histograms = _reference_histograms(package, spec, exclude), {}
    if inputs.counts and not reference.keys() <= inputs.counts.keys():
        return None
    for name, histogram in reference.items():
        window_histograms[name] = (
            histogram_from_counts(histogram, inputs.counts[name].tolist())
            if inputs.counts
            else histogram.count(np.empty(0))
        )
    return compare(reference, window_histograms, _drift_policy(spec))


def compare_rows(
    package: Package,
    rows: pa.Table,
    spec: MonitorSpec,
    train_rows: pa.Table | None = None,
    exclude: Sequence[str] = (),
) -> DriftReport:
    """Compares feature rows with the package's training data.

    ``train_rows`` is required for segmented monitors. Raises BadInput if a pattern matches no
    column.
    """
    reference = _reference_histograms(package, spec, exclude)
    edges = {name: histogram.edges for name, histogram in reference.items()}
    try:
        scores = _score_rows(package, rows) if any(map(_is_score, reference)) else {}
    except (BadInput, DamagedData) as error:  # still compare the inputs, which may explain it
        exclude = [*exclude, *filter(_is_score, reference)]
        report = compare_rows(package, rows, spec, train_rows, exclude)
        # The error may quote a value, which could not be erased from a delivered alert.
        cause = re.search(r" \(caused by [^()]*\)$", error.what)
        failure = f"the model fails for some rows{cause[0] if cause else ''}"
        return replace(report, score_failure=failure)
    categories = string_output_categories(package.manifest.columns)
    rows = with_maps_as_lists(package.plan, package.manifest.columns, rows)
    window_histograms = {
        name: bins.count(
            scores[name]
            if name in scores
            else values_for_binning(rows, name, categories.get(name), bins.has_texts)
        )
        for name, bins in reference.items()
    }
    if train_rows is None:
        return compare(reference, window_histograms, _drift_policy(spec))
    columns = [name for name in reference if not _is_score(name)]
    baselines, windows = segment_histograms(
        with_maps_as_lists(package.plan, package.manifest.columns, train_rows),
        rows,
        _column_name(spec.segment),
        {name: (categories[name], edges[name]) if name in categories else None for name in columns},
        coded=[name for name in columns if reference[name].codes],
    )
    return check_segments(
        {"": reference, **baselines}, {"": window_histograms, **windows}, _drift_policy(spec)
    )


def _reference_histograms(
    package: Package, spec: MonitorSpec, exclude: Sequence[str] = ()
) -> dict[str, Histogram]:
    """Returns the training histograms for the monitored columns."""
    baseline = package.baseline()
    bins = {**baseline.features, **{score_name(n): b for n, b in baseline.scores.items()}}
    names = select_columns(spec.columns, [*bins, *indirect_string_columns(package)])
    return {n: reference_histogram(bins[n]) for n in names if n in bins and n not in exclude}


def _is_monitored(name: str, spec: MonitorSpec) -> bool:
    return any(_matches_pattern(name, _column_name(pattern)) for pattern in spec.columns)


def _drift_policy(spec: MonitorSpec) -> DriftPolicy:
    return DriftPolicy(
        alpha=spec.alpha,
        psi_floor=spec.min_effect,
        min_rows=spec.min_rows,
        outside_floor=spec.min_effect / 10,
    )


def _column_name(name: str) -> str:
    """Converts ``view:feature`` to a column name. Other names are returned unchanged."""
    return name.replace(":", "__")


def select_columns(patterns: Sequence[str], columns: Iterable[str]) -> list[str]:
    """Returns the columns matching any pattern (``*``, ``view:*``, ``view:feature``), in order."""
    names = list(columns)
    patterns = sorted({_column_name(pattern) for pattern in patterns})
    for pattern in patterns:
        if not any(_matches_pattern(name, pattern) for name in names):
            raise BadInput(
                f"cannot monitor {pattern!r}: expected a numeric feature "
                "or a string feature that the model reads",
                did_you_mean(pattern, names, "columns"),
            )
    return [name for name in names if any(_matches_pattern(name, pattern) for pattern in patterns)]


def _matches_pattern(name: str, pattern: str) -> bool:
    """Returns whether a column name matches a pattern.

    A pattern that matches a list column also matches each of its elements.
    """
    return name == pattern or fnmatchcase(name.partition("[")[0], pattern)


def rules_for_monitor(
    stored_resources: Iterable[StoredResource], monitor: str
) -> dict[str, RuleSpec]:
    """Returns the drift rules that apply to a monitor, by name.

    ``stored_resources`` must include both the rules and the resources that their label selectors
    match.
    """
    resources = {entry.resource.address: entry.resource for entry in stored_resources}
    scope, rules = FamilyScope(), {}
    monitor_resource = resources.get(f"Monitor/{monitor}")
    if monitor_resource is not None and is_default_monitor(monitor_resource):
        return {}  # patterns match only user-declared monitors
    if monitor_resource is not None:
        family = family_scopes(resources.values()).get(monitor_resource.spec["family"], scope)
        scope = replace(family, project=monitor_resource.project)
    for _, rule in sorted(resources.items()):
        if rule.kind == "Rule" and rule.spec.get("when", DRIFT) == DRIFT:
            spec = RuleSpec.model_validate(rule.spec)
            if rule_applies_to(rule.project, spec, monitor, scope):
                rules[rule.name] = spec
    return rules


def evaluate_rules(platform: Platform, result: DriftResult) -> dict[str, RetrainingDecision]:
    """Evaluates the monitor's rules on a drift result and returns the decisions by rule name."""
    with platform.catalog() as catalog:
        labeled_kinds = ("Deployment", "ModelFamily", "Monitor", "Project")
        runs = catalog.list_by_prefix("Run", f"{result.family}-")
        stored_resources = (*catalog.list("Rule", *labeled_kinds), *runs)
    now = platform.clock.now()
    rules = rules_for_monitor(stored_resources, result.monitor)
    decisions = {
        n: _refuse_without_rights(platform, n, result)
        or apply_rule(spec, result, run_start_times(stored_resources, n), now)
        for n, spec in rules.items()
    }
    is_retraining = any(isinstance(rule_decision, Retrain) for rule_decision in decisions.values())
    quota_error = TrainingQuotas(platform).over(result.family) if is_retraining else ""
    return {
        name: KeepModel(f"{rule_decision.why}; but {quota_error}")
        if quota_error and isinstance(rule_decision, Retrain)
        else rule_decision
        for name, rule_decision in decisions.items()
    }


def _refuse_without_rights(
    platform: MetadataStores, rule: str, result: DriftResult
) -> KeepModel | None:
    try:
        with platform.catalog() as catalog:
            check_running_automation(catalog, catalog.get("Rule", rule).resource, result.monitor)
    except Forbidden as error:  # the drift must not go unnoticed because its rule cannot act
        return KeepModel(error.what, alert=bool(result.evidence.drifted))
    return None


def apply_rule(
    rule: RuleSpec, result: DriftResult, history: Sequence[int], now: int
) -> RetrainingDecision:
    """Evaluates a rule. ``history`` lists the start times (UTC µs) of the rule's past runs."""
    policy = RetrainingPolicy(
        min_share=rule.min_share,
        cool_down=rule.cool_down,
        budget=rule.budget,
        window=rule.budget_window,
    )
    decision = decide_retraining(result.evidence, history, policy, now)
    if rule.then == "alert" and result.evidence.stale:
        return KeepModel(decision.why, alert=not rule.dry_run)
    if isinstance(decision, Retrain) and rule.then != "retrain":
        return KeepModel(f"{decision.why}; the rule is alert-only", alert=not rule.dry_run)
    if isinstance(decision, Retrain) and rule.dry_run:
        return KeepModel(f"{decision.why}; training was skipped (dry run)")
    return decision


def run_reason(rule: str, decision: RetrainingDecision) -> str:
    """Returns the reason to record for a rule-triggered training run."""
    return f"Rule/{rule}: {decision.why}"


def run_start_times(stored_resources: Iterable[StoredResource], rule: str) -> list[int]:
    """Returns the start times (UTC µs) of the runs that a rule triggered."""
    runs = [entry for entry in stored_resources if entry.resource.kind == "Run"]
    prefix = f"Rule/{rule}: "
    return [r.created_at for r in runs if str(r.resource.spec.get("why", "")).startswith(prefix)]


def _read_window(
    platform: MetadataAndLake,
    package: Package,
    version: int,
    spec: MonitorSpec,
    window: DriftWindow,
) -> tuple[RowSample, str]:
    """Returns a sample of a window's rows, and the name of their time column."""
    if spec.rows == "served":
        return read_served_rows(platform.lake(), package, version, window), "at"
    if spec.rows == "scored":
        return read_scored_rows(platform, package, version, window)
    return read_labeled_rows(
        platform, spec.family, locate_plan(platform.lake(), package.plan), window
    )


def _describe_sample(subject: str, sample: RowSample, kind: str) -> list[str]:
    """Returns a remark if ``sample`` omits any rows."""
    size = f"{sample.rows.num_rows:,} of {sample.total:,} {kind} rows"
    return [f"{subject} used a random sample of {size}"] if sample.is_partial else []


def _score_rows(package: Package, rows: pa.Table) -> dict[str, Any]:
    """Scores the rows and returns one column per model output."""
    scores = score_table("the model", package, package.open_runtime(), rows)
    scores_by_output = package.manifest.answer.series(scores)
    return {score_name(output_name): values for output_name, values in scores_by_output.items()}


def _is_score(name: str) -> bool:
    return name.partition("[")[0] == SCORE_COLUMN


def _to_column_drift(feature: FeatureDrift) -> ColumnDrift:
    return {
        "column": feature.feature,
        "segment": feature.segment,
        "drifted": feature.drifted,
        "psi": feature.psi,
        "psiThreshold": feature.psi_threshold,
        "missing": feature.missing,
        "missingReference": feature.missing_reference,
        "rows": feature.rows,
        "outside": feature.outside,
        "outsideExpected": None if feature.outside is None else feature.outside_expected,
        "outsideThreshold": feature.outside_threshold,
        "commonestNew": feature.commonest,
        "commonestNewThreshold": feature.commonest_threshold,
        "novelty": feature.novelty,
    }
