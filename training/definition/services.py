"""Lets a model name its feature services or define them in place."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from tondo.features.definitions.views import FeatureService, ServiceMember
from tondo.features.errors import DefinitionError
from tondo.training.definition.argument_types import check_argument

if TYPE_CHECKING:
    # The field accepts objects but reads as a string, which a frozen dataclass cannot declare.
    Features = Any
else:
    Features = str


def service_fields(
    family: Any, service: Any, baselines: Any, known: Sequence[FeatureService]
) -> dict[str, Any]:
    """Returns a model's ``service`` and ``baselines`` as names, and their objects as ``services``.

    ``known`` are the objects of the model that this one was copied from.
    """
    check_argument("CanvasModel", "services", known, tuple[FeatureService, ...])
    if not isinstance(service, str) and isinstance(service, ServiceMember | list | tuple):
        members = [service] if isinstance(service, ServiceMember) else service
        service = FeatureService(_default_name(family), members)
    is_list = isinstance(baselines, list | tuple)
    values = [service, *(baselines if is_list else ())]
    objects: dict[str, FeatureService] = {}
    for value in values:
        if isinstance(value, FeatureService) and objects.setdefault(value.name, value) != value:
            raise DefinitionError(
                f"{family} has two different services named {value.name!r}", "Rename one of them."
            )
    if not objects and not known:
        return {}
    names = [value.name if isinstance(value, FeatureService) else value for value in values]
    objects = {each.name: each for each in known} | objects
    return {
        "service": names[0],
        "baselines": tuple(names[1:]) if is_list else baselines,
        "services": tuple(each for name, each in objects.items() if name in names),
    }


def _default_name(family: Any) -> str:
    problem = str(family).partition(".")[2].replace(".", "_").strip("_")
    return f"{problem}_features" if problem[:1].isalpha() else f"features_{problem}".rstrip("_")
