"""Definitions that users write, their fingerprints, and their resolution into a plan."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from tondo.features.definitions.sources import Entity, Source
    from tondo.features.definitions.views import (
        Definition,
        Feature,
        FeatureService,
        FeatureView,
        RequestView,
        ServiceMember,
        ViewRole,
    )
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "sources": "Entity Source",
            "views": "Definition Feature FeatureService FeatureView RequestView "
            "ServiceMember ViewRole",
        },
    )

__all__ = [
    "Definition",
    "Entity",
    "Feature",
    "FeatureService",
    "FeatureView",
    "RequestView",
    "ServiceMember",
    "Source",
    "ViewRole",
]
