"""Validates chains of deployed models and builds their serving policies."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.served_models import project_specs, served_models
from tondo.app.catalog.specs import DeploymentSpec
from tondo.app.errors import DefinitionError
from tondo.features.durations import MILLISECOND
from tondo.features.values.naming import did_you_mean
from tondo.serving.inputs.policy import ServingPolicy


def chains_by_model_name(resources: Iterable[Resource]) -> Mapping[str, Resource]:
    """Returns the Chain resources, keyed by the model name that clients request."""
    chains = (resource for resource in resources if resource.kind == "Chain")
    return {resource.spec["model"] or resource.name: resource for resource in chains}


def prediction_log_projects(resources: Collection[Resource]) -> dict[str, str]:
    """Maps each model family and chain to the project that owns its prediction log."""
    projects = {
        resource.name: resource.project for resource in resources if resource.kind == "ModelFamily"
    }
    return projects | {
        name: chain.project for name, chain in chains_by_model_name(resources).items()
    }


def chain_policies(resources: Collection[Resource]) -> Iterator[ServingPolicy]:
    """Yields one serving policy per chain, which tells replicas how to combine its models."""
    projects = project_specs(resources)
    for name, chain in sorted(chains_by_model_name(resources).items()):
        project = projects[chain.project]
        yield ServingPolicy(
            model=name,
            tier=project.tier,
            late_us=int(project.slo.p99_ms * MILLISECOND),
            chain={field: chain.spec[field] for field in ("parts", "weights")},
        )


def check_chains(resources: Collection[Resource]) -> None:
    """Raises DefinitionError if a chain's name is taken or its models cannot be combined."""
    deployments = served_models(resources)
    families = {resource.name: resource for resource in resources if resource.kind == "ModelFamily"}
    name_owners = families | deployments
    for chain in (resource for resource in resources if resource.kind == "Chain"):
        name = chain.spec["model"] or chain.name
        if name in name_owners:
            message = f"{chain.address}: name {name} is already used by {name_owners[name].address}"
            raise DefinitionError(message, "Rename the chain, or set its model field.")
        name_owners = {**name_owners, name: chain}
        for part in chain.spec["parts"]:
            if part["model"] not in deployments:
                message = f"{chain.address}: no deployment serves model {part['model']!r}"
                raise DefinitionError(message, did_you_mean(part["model"], deployments, "models"))
            family = families.get(deployments[part["model"]].spec["family"])
            if chain.spec["weights"] and family and family.spec.get("answer"):
                message = f"{chain.address}: part {part['name']} outputs {family.spec['answer']}"
                raise DefinitionError(
                    message, "Only scalar outputs can be averaged. Remove the weights field."
                )


def chain_uses_deployment(candidate: Resource, resource: Resource) -> bool:
    """Whether ``candidate`` is a chain that includes the model served by ``resource``."""
    if (candidate.kind, resource.kind) != ("Chain", "Deployment"):
        return False
    model_name = DeploymentSpec.model_validate(resource.spec).served_name
    return model_name in [part["model"] for part in candidate.spec["parts"]]
