"""Checks rollouts and experiments against the time that their model's label takes."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.served_models import deployed_models, label_delay
from tondo.app.catalog.specs import ExperimentSpec, RolloutSpec
from tondo.app.errors import DefinitionError
from tondo.app.serving.deployments.policy.rollout import Stage, build_stages
from tondo.features.durations import duration
from tondo.features.findings import Finding
from tondo.serving.arms.split import SHADOW
from tondo.training.definition.metric_names import is_ranking_metric


def describe_short_stages(stages: Sequence[Stage], family: Resource | None) -> str:
    """Names the stages that end before any of their outcomes is complete, or returns ""."""
    if family and is_ranking_metric(family.spec.get("metric", "")):
        return ""  # a longer stage would not compare its outcomes either
    delay = label_delay(family)
    names = dict.fromkeys(
        f"{'the shadow stage' if stage.arm == SHADOW else 'a canary step'} "
        f"({duration(stage.length)})"
        for stage in stages
        if delay and stage.length <= delay
    )
    if not names:
        return ""
    return (
        f"the label takes {duration(delay)}, so {' and '.join(names)} can pass "
        "without a comparison of outcomes"
    )


def short_stage_warnings(
    resources: Sequence[Resource], changed_addresses: Collection[str]
) -> Iterator[Finding]:
    """Yields a warning for each changed rollout with a stage that is too short for its label."""
    families = {r.name: r for r in resources if r.kind == "ModelFamily"}
    for resource in (r for r in resources if r.kind == "Deployment" and r.spec.get("rollout")):
        family = resource.spec["family"]
        if resource.address in changed_addresses or f"ModelFamily/{family}" in changed_addresses:
            stages = build_stages(RolloutSpec.model_validate(resource.spec["rollout"]))
            if problem := describe_short_stages(stages, families.get(family)):
                yield Finding(
                    "deployment-risk",
                    f"{resource.address}: {problem}",
                    f"To compare them on past requests, use tondo replay {resource.name} before "
                    "you promote a version",
                    subject=resource.address,
                )


def check_experiment_delays(resources: Sequence[Resource]) -> None:
    """Raises DefinitionError if an experiment's durations conflict with its model's label."""
    families = {r.name: r for r in resources if r.kind == "ModelFamily"}
    deployments = deployed_models(resources)
    for resource in resources:
        if resource.kind != "Experiment" or resource.spec["model"] not in deployments:
            continue
        family = deployments[resource.spec["model"]][1].family
        if delay := label_delay(families.get(family)):
            _check_durations(resource.address, ExperimentSpec.model_validate(resource.spec), delay)


def _check_durations(address: str, spec: ExperimentSpec, delay: int) -> None:
    for metric in spec.metrics:
        if metric.is_label and "within" in metric.model_fields_set and metric.within != delay:
            raise DefinitionError(
                f"{address}: metric label has within: {duration(metric.within)}, "
                f"but the model's label takes {duration(delay)}",
                "Remove within from that metric.",
            )
        if spec.adapt and spec.adapt <= metric.final_after(delay):
            raise DefinitionError(
                f"{address} adapts every {duration(spec.adapt)}, "
                f"but metric {metric.name} takes {duration(metric.final_after(delay))}",
                "Set a longer adapt interval, or remove it.",
            )
