"""Checks chains of deployed models, and makes policies of them for the replicas."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.served_models import projects_in, served_models
from tondo.app.catalog.specs import DeploymentSpec
from tondo.app.errors import DefinitionError
from tondo.features.durations import MILLISECOND
from tondo.features.values.naming import did_you_mean
from tondo.serving.inputs.policy import ServingPolicy


def chains_in(resources: Iterable[Resource]) -> Mapping[str, Resource]:
    """The chains by their public names."""
    chains = (each for each in resources if each.kind == "Chain")
    return {each.spec["model"] or each.name: each for each in chains}


def homes_of_logs(resources: Collection[Resource]) -> dict[str, str]:
    """The project of each prediction log, by the model family or chain that it is about."""
    homes = {each.name: each.project for each in resources if each.kind == "ModelFamily"}
    return homes | {name: chain.project for name, chain in chains_in(resources).items()}


def chain_policies(resources: Collection[Resource]) -> Iterator[ServingPolicy]:
    """Tells the replicas how models answer together."""
    projects = projects_in(resources)
    for name, chain in sorted(chains_in(resources).items()):
        project = projects[chain.project]
        yield ServingPolicy(
            model=name,
            tier=project.tier,
            late_us=int(project.slo.p99_ms * MILLISECOND),
            chain={part: chain.spec[part] for part in ("parts", "weights")},
        )


def check_chains(resources: Collection[Resource]) -> None:
    """Raises DefinitionError for a taken name, and for models that cannot answer together."""
    deployed = served_models(resources)
    families = {each.name: each for each in resources if each.kind == "ModelFamily"}
    taken = families | deployed
    for chain in (each for each in resources if each.kind == "Chain"):
        name = chain.spec["model"] or chain.name
        if name in taken:
            what = f"{chain.address}: {name} is already the name of {taken[name].address}"
            raise DefinitionError(what, "Give the chain another name, or set its model.")
        taken = {**taken, name: chain}
        for part in chain.spec["parts"]:
            if part["model"] not in deployed:
                what = f"{chain.address}: no deployment serves its part {part['model']!r}"
                raise DefinitionError(what, did_you_mean(part["model"], deployed, "models"))
            family = families.get(deployed[part["model"]].spec["family"])
            if chain.spec["weights"] and family and family.spec.get("answer"):
                what = f"{chain.address}: {part['name']} answers with {family.spec['answer']}"
                raise DefinitionError(what, "Only single numbers have a mean: leave out weights.")


def is_part_of(other: Resource, resource: Resource) -> bool:
    """Whether ``other`` is a chain with the model of ``resource``."""
    if (other.kind, resource.kind) != ("Chain", "Deployment"):
        return False
    served = DeploymentSpec.model_validate(resource.spec).served_as
    return served in [part["model"] for part in other.spec["parts"]]
