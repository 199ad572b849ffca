"""Ray tasks fetch bundles from the store of the process that started them."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest

import tondo
from tests.support.app.code_project import cache, project
from tondo.app.installation.compose import open_platform
from tondo.features.on_ray.runner import RayRunner
from tondo.features.on_ray.task_runner import TaskRunner
from tondo.features.user_code.locations import bundle_folder

__all__ = ["cache", "project"]


@pytest.mark.thorough
@pytest.mark.parametrize("runner", [RayRunner, TaskRunner])
def test_a_worker_with_an_empty_cache_gets_the_files(
    ray_session: Any, project: Path, tmp_path: Path, runner: Any
) -> None:
    def read_name(digest: str) -> tuple[str, bool]:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("XDG_CACHE_HOME", str(tmp_path / "worker"))
            file = bundle_folder(digest) / "files" / "rates" / "name"
        return file.read_text(), os.getpid() != driver_pid

    driver_pid = os.getpid()
    (project / "rates" / "name").write_text(runner.__name__)
    tondo.open().apply(project)
    digests = open_platform().code_store().digests()
    assert runner("code")("read", read_name, digests) == [(runner.__name__, True)]
