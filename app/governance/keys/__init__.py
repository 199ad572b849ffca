"""Creates, lists and revokes API keys."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .service.owners import default_project
else:
    __getattr__, __dir__ = lazy_exports(__name__)
