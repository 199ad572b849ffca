"""Describes the inputs of a served model or chain, so that a client can send it a frame."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.app.catalog.chains import chains_by_model_name
from tondo.app.catalog.served_models import deployment_of
from tondo.app.catalog.specs import ChainSpec, PartSpec
from tondo.app.data.features import training_time_column
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.serving.inputs.plan import request_shape
from tondo.serving.results import RequestInputs
from tondo.training.package import load_package


def served_inputs(platform: MetadataStores, name: str) -> RequestInputs:
    """Returns the inputs of whatever is served under a name. Raises NotFound."""
    with platform.catalog() as catalog:
        chain = chains_by_model_name(catalog.resources("Chain")).get(name)
    if chain is None:
        return _model_inputs(platform, name)
    parts = ChainSpec.model_validate(chain.spec).parts
    return _chain_inputs(parts, [_model_inputs(platform, part.model) for part in parts])


def _model_inputs(platform: MetadataStores, name: str) -> RequestInputs:
    with platform.catalog() as catalog:
        _, spec = deployment_of(name, catalog)
    with platform.gallery() as gallery:
        version = gallery.get(spec.family, spec.reference)
    digest = version.package(spec.part)
    plan = load_package(platform.artifacts().path(digest), digest).plan
    time_column = training_time_column(platform.home, version.lineage.training_set)
    return request_shape(plan).inputs(time_column, platform.clock.now())


def _chain_inputs(parts: Sequence[PartSpec], inputs: Sequence[RequestInputs]) -> RequestInputs:
    """Joins the inputs of a chain's parts. Those of a part that may not run are optional."""
    keys, fields, required = dict[str, str](), dict[str, str](), set[str]()
    for part, model in zip(parts, inputs, strict=True):
        model_fields = {n: dtype for n, dtype in model["request"].items() if n not in part.reads}
        tested = {*part.when, *part.unless} - {each.name for each in parts}
        keys |= model["entities"]
        fields = dict.fromkeys(sorted(tested), "") | fields | model_fields
        required |= tested
        if not (part.when or part.unless):
            required |= {*model["entities"], *model_fields} - {*model["optional"]}
    fields = {name: dtype for name, dtype in fields.items() if name not in keys}
    leading = next((model for model in inputs if model["isForecast"]), inputs[-1])
    return {
        **leading,
        "entities": keys,
        "request": fields,
        "optional": [name for name in keys | fields if name not in required],
        "storedFeatures": sorted({name for model in inputs for name in model["storedFeatures"]}),
    }
