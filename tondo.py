"""Tondo: define a feature once, train on it as it was, serve it as it is.

``tondo.open()`` opens a local installation, and ``tondo.connect()`` connects to a remote one.
``tondo.init()`` drafts a project from data frames or files.
``tondo.load()`` predicts from an exported file, without any installation.
Define features with ``tondo.features`` and models with ``tondo.training``.
"""

from __future__ import annotations

import os

TYPE_CHECKING = False  # importing `typing` would take longer than this module
if TYPE_CHECKING:
    from typing import Any

    from tondo.app.client.opening import Store, connect, open
    from tondo.app.projects.starter import init
    from tondo.app.serving.edge import LocalModel, load

__version__: str
__all__ = ["LocalModel", "Store", "__version__", "connect", "init", "load", "open"]

# The packages are next to this file, in a checkout (tondo.py) and a wheel (tondo/__init__.py).
__path__ = [os.path.dirname(os.path.abspath(__file__))]


def __getattr__(name: str) -> Any:
    """Imports the API on first use, which keeps `import tondo` fast."""
    if name == "__version__":
        from tondo.app.version import current_version

        return current_version()
    if name in ("LocalModel", "load"):  # these must work without the platform's libraries
        from tondo.app.serving import edge

        return getattr(edge, name)
    if name == "init":
        from tondo.app.projects.starter import init

        return init
    if name in __all__:
        from tondo.app.client import opening

        return getattr(opening, name)
    from tondo.features.system.lazy import is_mistaken_name

    if is_mistaken_name(__name__, name):
        from tondo.features.definitions.hints import unknown_name_error

        raise unknown_name_error(__name__, name, __all__)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if __name__ == "__main__":
    from tondo.app.cli import main

    main()
