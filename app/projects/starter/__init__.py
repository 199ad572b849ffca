"""``tondo init`` and ``tondo deploy``, which create and deploy a starter project."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .client import init
    from .results import ChampionScore, DeployedProject
else:
    __getattr__, __dir__ = lazy_exports(__name__)
