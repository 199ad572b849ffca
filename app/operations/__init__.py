"""What can be asked of an installation, each declared once for every interface.

The modules are imported on first use, as some load much.
"""

from __future__ import annotations

from importlib import import_module

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType

    from tondo.app.operations import data as data
    from tondo.app.operations import diagnostics as diagnostics
    from tondo.app.operations import features as features
    from tondo.app.operations import gateway as gateway
    from tondo.app.operations import lake as lake
    from tondo.app.operations import models as models
    from tondo.app.operations import overview as overview
    from tondo.app.operations import people as people
    from tondo.app.operations import resources as resources
    from tondo.app.operations import running as running
    from tondo.app.operations import trainings as trainings
    from tondo.app.operations import transfer as transfer
else:

    def __getattr__(name: str) -> ModuleType:
        try:
            return import_module(f"{__name__}.{name}")
        except ModuleNotFoundError:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}") from None
