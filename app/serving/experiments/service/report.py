"""Builds an experiment report: validates the assignment and compares the arms."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.app.catalog.specs import MetricSpec
from tondo.app.data.features import spine_from_log
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.serving.experiments.results import ExperimentArm, ExperimentReport
from tondo.app.serving.experiments.service.comparing import (
    BROKEN,
    ArmPair,
    assess_arm,
    compare_arms,
    effect_timeline,
    find_imbalanced_pairs,
)
from tondo.app.serving.experiments.service.exposures import Exposures, unit_keys, unit_types
from tondo.app.serving.experiments.service.measures import (
    LOG_METRICS,
    UnitValues,
    log_metric_values,
    table_metric_values,
)
from tondo.app.serving.experiments.service.outcome_metrics import OutcomeMetrics
from tondo.app.serving.experiments.service.study import ExperimentStudy, load_study
from tondo.app.times import format_time
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.distinct import sorted_distinct
from tondo.training.comparison.sequential import (
    SAMPLE_RATIO_ALPHA,
    Ints,
    chi_square_p_value,
    fdr_threshold,
)

_MAX_SEGMENTS = 20
_MAX_MIXED_FRACTION = 0.01


def build_report(
    platform: MetadataAndLake,
    name: str,
    advance: ProgressCallback,
    until: int | None = None,
    segment: str = "",
) -> ExperimentReport:
    """Validates the traffic assignment and, if it is valid, compares the arms.

    ``until`` is the data cutoff (UTC µs) and defaults to now. ``segment`` is a key or request field
    to break the results down by, using its most frequent values. Raises NotFound if no predictions
    have been logged yet.
    """
    study = load_study(platform, name, until)
    segment_types = unit_types([segment], study.plan) if segment else {}
    advance("read the prediction log", 0, 3)
    exposures = study.read_exposures(platform.lake())
    unit_counts = units_by_arm(study, exposures)
    problem = find_assignment_problem(study, exposures, unit_counts)
    pairs: list[ArmPair] = []
    outcomes = OutcomeMetrics(platform, study, exposures)
    if not problem:
        advance("measure", 1, 3)
        pairs = list(_arm_pairs(platform, study, exposures, outcomes))
        # The A/A check: detect arms that already differed before the experiment.
        imbalances = [
            f"{pair.metric.name} of {pair.arm}" for pair in find_imbalanced_pairs(pairs, study.spec)
        ]
        if imbalances:
            names = f"{' and '.join(imbalances)} already differed from {study.control}"
            problem = f"The assignment is broken: {names} before the experiment."
    result: ExperimentReport = {
        "experiment": name,
        "model": study.spec.model,
        "from": format_time(int(exposures.at.min())),
        "until": format_time(study.now),
        "arms": list(_summarize_arms(study, exposures, unit_counts)),
        "sampleRatio": sample_ratio_p_value(study, exposures, unit_counts),
        "decisions": [],
        "metrics": [],
        "segments": [],
        "course": {},
    }
    if outcomes.pending:
        result["pending"] = outcomes.pending
    if notes := outcomes.notes():
        result["notes"] = notes
    if problem:
        result["decisions"] = [
            {"arm": arm, "verdict": BROKEN, "text": problem} for arm in study.treatment_arms
        ]
        return result
    advance("compare", 2, 3)
    segments = _group_by_segment(study, exposures, segment_types) if segment else ()
    return _add_comparisons(result, study, pairs, list(segments))


def _summarize_arms(
    study: ExperimentStudy, exposures: Exposures, unit_counts: Sequence[int]
) -> Iterator[ExperimentArm]:
    version = np.asarray(exposures.column("version"), dtype=np.int64)
    fractions = study.course.split_history(study.spec)[-1][1]
    for index, (arm, fraction) in enumerate(zip(study.spec.arms, fractions, strict=True)):
        versions = sorted_distinct(version[exposures.arm == index]).tolist()
        yield {
            "arm": arm.name,
            "versions": versions,
            "units": unit_counts[index],
            "share": fraction,
        }


def _arm_pairs(
    platform: OfflineStores, study: ExperimentStudy, exposures: Exposures, outcomes: OutcomeMetrics
) -> Iterator[ArmPair]:
    """Yields a control-treatment pair for each metric and treatment arm."""
    for metric in study.spec.metrics:
        control, *treatments = measure_arms(platform, study, exposures, metric, outcomes)
        for arm, treatment in zip(study.treatment_arms, treatments, strict=True):
            yield ArmPair(metric, arm, control, treatment)


def measure_arms(
    platform: OfflineStores,
    study: ExperimentStudy,
    exposures: Exposures,
    metric: MetricSpec,
    outcomes: OutcomeMetrics,
) -> list[UnitValues]:
    """Returns a metric's values per arm, omitting units that may have seen several arms."""
    arms = range(len(study.spec.arms))
    if metric.table:
        values = [
            table_metric_values(exposures, metric, platform.lake(), study.types, study.now)
        ] * len(arms)
    elif metric.name in LOG_METRICS:
        values = [log_metric_values(exposures, metric, arm, study.now) for arm in arms]
    else:
        values = outcomes.measure(metric)
    if study.spec.shadow:
        return values
    values_by_arm = [
        arm_values.take(exposures.assigned[arm_values.unit] == arm)
        for arm, arm_values in enumerate(values)
    ]
    if not study.course.adapted:
        return values_by_arm
    stable_values = [
        arm_values.take(
            study.has_stable_split(
                exposures.first_exposure_times[arm_values.unit], arm_values.known
            )
        )
        for arm_values in values_by_arm
    ]
    fractions = study.traffic_fractions_at(exposures.first_exposure_times)
    return [
        replace(arm_values, weight=1 / fractions[arm_values.unit, arm])
        for arm, arm_values in enumerate(stable_values)
    ]


def _add_comparisons(
    result: ExperimentReport,
    study: ExperimentStudy,
    pairs: Sequence[ArmPair],
    segment_units: Sequence[tuple[str, Ints]],
) -> ExperimentReport:
    comparisons = compare_arms(pairs, study.spec)
    primary_metric = study.spec.metrics[0].name
    alpha = fdr_threshold(
        [m["pValue"] for m in comparisons if m["pValue"] is not None], study.spec.alpha
    )
    decisions = [
        assess_arm(arm, study.control, [m for m in comparisons if m["arm"] == arm])
        for arm in study.treatment_arms
    ]
    segment_comparisons = compare_arms(
        [pair.for_segment(*segment) for segment in segment_units for pair in pairs], study.spec
    )
    return {
        **result,
        "decisions": decisions,
        "metrics": comparisons,
        "segments": segment_comparisons,
        "course": {
            p.arm: effect_timeline(p, study.spec, alpha)
            for p in pairs
            if p.metric.name == primary_metric
        },
    }


def _group_by_segment(
    study: ExperimentStudy, exposures: Exposures, segment_types: dict[str, str]
) -> Iterator[tuple[str, Ints]]:
    """Groups units by a field's value in their first request, largest group first."""
    (name,) = segment_types
    values = pa.concat_arrays(
        [unit_keys(spine_from_log(log, study.plan), segment_types) for log in exposures.logs]
    )
    encoded_values = values.take(pa.array(exposures.first)).dictionary_encode()
    codes = np.asarray(encoded_values.indices.fill_null(-1), dtype=np.int64)
    segment_sizes = np.bincount(codes[codes >= 0], minlength=len(encoded_values.dictionary))
    for code in np.argsort(-segment_sizes, kind="stable")[:_MAX_SEGMENTS].tolist():
        yield f"{name}={encoded_values.dictionary[code]}", np.flatnonzero(codes == code)


def units_by_arm(study: ExperimentStudy, exposures: Exposures) -> list[int]:
    """Counts the units in each arm, omitting units that saw several arms."""
    if study.spec.shadow:
        return [len(exposures.keys)] * 2
    arms = exposures.assigned[exposures.assigned >= 0]
    return [int(count) for count in np.bincount(arms, minlength=len(study.spec.arms))]


def sample_ratio_p_value(
    study: ExperimentStudy, exposures: Exposures, unit_counts: Sequence[int]
) -> float | None:
    """Returns the sample ratio mismatch p-value, or None for a shadow experiment."""
    if study.spec.shadow:
        return None
    return chi_square_p_value(
        unit_counts, study.traffic_fractions_at(exposures.first_exposure_times).sum(axis=0).tolist()
    )


def find_assignment_problem(
    study: ExperimentStudy, exposures: Exposures, unit_counts: Sequence[int]
) -> str:
    """Returns the reason the traffic assignment is invalid, or "" if it is valid."""
    p_value = sample_ratio_p_value(study, exposures, unit_counts)
    if p_value is None:
        return ""
    mixed_fraction = float(np.mean(exposures.assigned < 0))
    if mixed_fraction > _MAX_MIXED_FRACTION:
        return f"The assignment is broken: {mixed_fraction:.1%} of units were in multiple arms."
    if p_value < SAMPLE_RATIO_ALPHA:
        arms = zip(study.spec.arms, unit_counts, strict=True)
        counts = ", ".join(f"{arm.name} has {count:,} units" for arm, count in arms)
        return (
            f"The assignment is broken: {counts}, which does not match the traffic split. Units "
            "are missing from an arm, so the arms cannot be compared."
        )
    return ""
