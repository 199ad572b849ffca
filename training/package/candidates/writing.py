"""Adds candidates to a ranker's package."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import orjson

from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.package.digest import tree_digest
from tondo.training.package.package import MANIFEST_FILE, Package, load_package


def add_candidates(package: Package, plan: CandidatePlan, towers: Path) -> Package:
    """Rewrites a package that is not stored yet, and returns it with its new digest.

    The towers are copied, so that they are deployed, rolled back and exported with the ranker.
    """
    if plan.nearest and plan.nearest.digest:
        shutil.rmtree(package.towers, ignore_errors=True)
        for file in filter(Path.is_file, towers.rglob("*")):  # without their read-only modes
            target = package.towers / file.relative_to(towers)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, target)
    manifest = replace(package.manifest, candidates=plan)
    (package.path / MANIFEST_FILE).write_bytes(orjson.dumps(manifest.data()))
    return load_package(package.path, tree_digest(package.path))
