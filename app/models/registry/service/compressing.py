"""Builds compressed variants of a model version and registers the selected variant."""

from __future__ import annotations

import shutil
from dataclasses import replace

import pyarrow as pa

from tondo.app.control.client import control
from tondo.app.errors import BadInput
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.models.registry.results import CompressionResult, CompressionVariant
from tondo.app.models.registry.service.rebuild import (
    RecordedRun,
    restore_run_inputs,
    retraining_slot,
)
from tondo.app.models.runs import (
    SERVED_AT_COLUMN,
    Run,
    RunRequest,
    TrainingResult,
    compatible_versions,
    hold_run_lock,
    logged_features,
    new_run_id,
)
from tondo.features.definitions.plan import ServicePlan
from tondo.features.system.progress import ProgressCallback
from tondo.training.compression.variants import ORIGINAL, Variant, build_variants, select_variant
from tondo.training.definition.gpus import on_cpu
from tondo.training.gallery import ModelVersion, check_not_pruned
from tondo.training.provenance import CodeState
from tondo.training.run_inputs import RunInputs

_MAX_SERVED_ROWS = 200_000
_DEFAULT_MAX_LOSS = 0.005
"""The default maximum loss, as a fraction of the primary metric."""


def compress(
    platform: Platform,
    version: ModelVersion,
    max_loss: float | None,
    register: bool,
    advance: ProgressCallback,
) -> CompressionResult:
    """Evaluates variants on a version's test rows and picks the cheapest acceptable one.

    ``max_loss`` limits the loss in the primary metric (default: 0.5% of its value). ``register``
    saves the variant as a child version. Raises the same errors as ``restore_run_inputs``.
    """
    check_not_pruned(version)
    package = platform.package(version.digest)
    if package.parts:
        raise BadInput(
            f"{version.name} is a two-tower model, which cannot be compressed",
            "Train it with smaller layers: --set hidden=[32]",
        )
    if package.manifest.candidates:
        raise BadInput(
            f"{version.name} has candidates, so it cannot be compressed",
            "Train it with fewer trees: --set rounds=50",
        )
    loss_limit = abs(version.primary or 0.0) * _DEFAULT_MAX_LOSS if max_loss is None else max_loss
    advance("load inputs", 0, 0)
    with restore_run_inputs(platform, version) as run:
        context = run.context(
            on_cpu(run.model),
            platform.clock,
            lambda progress: advance(progress.step, progress.done, progress.total),
        )
        served_features = _served_features(platform, run.frame.plan)
        with retraining_slot(platform, version, run):
            candidates, skipped_variants = build_variants(
                context, version.version, package, loss_limit, served_features
            )
        best_variant, reason = select_variant(candidates, loss_limit)
        should_register = register and best_variant.name != ORIGINAL
        return {
            "model": version.name,
            "metric": version.primary_metric,
            "maxLoss": loss_limit,
            "variants": [_variant_row(variant) for variant in candidates],
            "notMade": skipped_variants,
            "picked": best_variant.name,
            "why": reason,
            "registered": _register_variant(platform, version, run, best_variant, advance)
            if should_register
            else None,
        }


def _served_features(platform: MetadataAndLake, plan: ServicePlan) -> pa.Table | None:
    """Returns the feature service's most recently logged features, or None if there are none."""
    with platform.gallery() as gallery:
        versions = compatible_versions(platform, gallery, plan)
    _, rows = logged_features(platform.lake(), plan, versions)
    if rows is None or not rows.num_rows:
        return None
    return rows.sort_by([(SERVED_AT_COLUMN, "descending")]).slice(0, _MAX_SERVED_ROWS)


def _register_variant(
    platform: Platform,
    version: ModelVersion,
    run: RecordedRun,
    variant: Variant,
    on_progress: ProgressCallback,
) -> TrainingResult:
    """Registers a variant in a new run, reusing the original version's data and gates."""
    lineage, run_id = version.lineage, new_run_id(version.family)
    folder = platform.home.training / run_id
    folder.mkdir(parents=True)
    if not lineage.training_set:
        shutil.copy(run.frame.paths[0], folder / run.frame.paths[0].name)
    inputs = RunInputs(
        run_id=run_id,
        frames={version.service: run.frame},
        folder=folder,
        code=CodeState(
            lineage.code_digest,
            lineage.commit,
            lineage.dirty,
            version.inputs.get("definition", {}),
        ),
        plans={version.service: run.frame.plan},
        parents=(version.version,),
    )
    reason = f"{variant.name} variant of {version.name}"
    request = RunRequest(version.family, {}, run_id=run_id, why=reason)
    model = replace(variant.model, baselines=(), step_resources={})  # it is trained already
    with (
        control(platform, f"tondo models compress {version.name}") as control_service,
        hold_run_lock(folder),
    ):
        return Run(
            platform=platform,
            request=request,
            model=model,
            file=run.file,
            cluster=platform.cluster(),
            commands=control_service,
            advance=on_progress,
            code=inputs.code,
            recorded_inputs=inputs,
        ).recorded()


def _variant_row(variant: Variant) -> CompressionVariant:
    profile = variant.profile
    return {
        "variant": variant.name,
        "value": variant.value,
        "loss": variant.loss,
        "columns": variant.columns,
        "without": list(variant.model.without),
        "rowUs": profile["row_us"],
        "batchRowUs": profile["batch_row_us"],
        "bytes": int(profile["package_bytes"]),
    }
