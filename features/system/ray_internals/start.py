"""Starts Ray without usage reports, and with private files."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tondo.features.system.ray_sessions import (
    SPILL_FOLDER,
    protect_earlier_sessions,
    protect_session,
)
from tondo.features.system.ray_token import ensure_private_token

if TYPE_CHECKING:
    pass

_SPILL_VARIABLES = ("RAY_object_spilling_directory", "RAY_object_spilling_config")

PRIVATE_FILES_ENV = {
    "RAY_START_HOOK": "tondo.features.system.ray_internals.start.keep_ray_files_private"
}
"""Makes ``ray start`` call that function before it creates any file."""

HEAD_PROGRAM = """
import gc, sys
for commands in ("serve.scripts", "util.state.state_cli", "dashboard.modules.job.cli"):
    sys.modules[f"ray.{commands}"] = None
gc.disable()
from ray.scripts import scripts
gc.freeze()
gc.enable()
scripts.get_ray_client_dependency_error = lambda: ImportError("not used")
from tondo.features.system.ray_internals.start import disable_usage_reports
disable_usage_reports()
scripts.main()
"""
"""Runs the ``ray`` CLI with Ray Client and the Serve, state and job commands disabled.

Those commands delay the start and add 70 MB. The Ray Client server opens an extra port, and on
a slow machine it times out after 30 s and stops the head. Ray skips that server only if its
dependencies are missing.
"""

_DASHBOARD_PROGRAM = """
import runpy, sys
from ray.dashboard.modules.usage_stats.usage_stats_head import UsageStatsHead
async def do_nothing(self): pass
UsageStatsHead.run = do_nothing
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
"""


def disable_usage_reports() -> None:
    """Keeps the clusters that this process starts from contacting other machines on their own.

    Even with its statistics off, Ray queries the clouds' metadata addresses, and reports that they
    are off. It has no setting for that. The calls come from the dashboard's process, which Ray
    also starts for a cluster without a dashboard.
    """
    from ray._private import ray_constants, services

    os.environ["RAY_USAGE_STATS_ENABLED"] = "0"
    start_process = services.start_ray_process
    if start_process.__module__ == __name__:
        return

    def start_silent_process(command: list[str], kind: str, *arguments: Any, **options: Any) -> Any:
        if kind == ray_constants.PROCESS_TYPE_DASHBOARD:
            script = next(i for i, word in enumerate(command) if word.endswith("dashboard.py"))
            # With -P, files in the user's folder cannot replace the modules that Ray imports.
            command = [sys.executable, "-P", "-c", _DASHBOARD_PROGRAM, *command[script:]]
        return start_process(command, kind, *arguments, **options)

    services.start_ray_process = start_silent_process


def keep_ray_files_private(*_: object) -> None:
    """Makes the token private, and the sessions of the nodes that this process starts.

    Ray has no setting for the modes of its folders, and chooses a session's name itself.
    """
    from ray._private.node import Node

    ensure_private_token()
    create_folders = Node._init_temp
    if create_folders.__module__ == __name__:
        return

    def create_private_folders(node: Any, running_node: Any) -> None:
        create_folders(node, running_node)
        if running_node is None:
            session, options = Path(node._session_dir), node._ray_params
            protect_session(session)
            protect_earlier_sessions(session.parent)
            if not options.object_spilling_directory and os.environ.keys().isdisjoint(
                _SPILL_VARIABLES
            ):
                options.object_spilling_directory = str(session / SPILL_FOLDER)

    Node._init_temp = create_private_folders


def start_private_ray(**options: Any) -> Any:
    """Starts a cluster for this process, without a dashboard. ``options`` go to ``ray.init``."""
    import ray

    disable_usage_reports()
    keep_ray_files_private()
    return ray.init(address="local", include_dashboard=False, **options)
