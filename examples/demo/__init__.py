"""An end-to-end demo that runs the platform on 2013 flight data and writes a report."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from tondo.examples.demo.report import Report, Step
    from tondo.examples.demo.steps import run_demo
else:  # every command imports this package, and the steps take seconds to load
    __getattr__, __dir__ = lazy_exports(__name__)

__all__ = ["Report", "Step", "run_demo"]
