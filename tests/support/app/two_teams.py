"""Teams that began with the same template on one platform, and a digest of what each one owns."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from threading import Event, Thread
from typing import Any

import yaml

from tondo.app.catalog.documents import to_resource_document
from tondo.app.catalog.run_phases import RUNNING
from tondo.app.catalog.run_status import build_run_status, save_run
from tondo.app.cli import run
from tondo.app.client.local import local_store
from tondo.app.data.features.operations.values import read_values
from tondo.app.governance.keys import operations as key_operations
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.models.runs.service.run_folder import hold_run_lock, read_canceling_user
from tondo.app.monitoring.alerts.service.alert_store import AlertStore
from tondo.app.operations.declaring import local_identity
from tondo.app.operations.project_lookup import projects_by_family, resource_project
from tondo.app.serving.llm import operations as llm_operations
from tondo.app.serving.llm.service.assembly import open_prompt_store
from tondo.training.gallery import ModelVersion, to_data

TEAM = "bob"
"""The team that acts in the tests."""
FIRST, LAST = "zebra", "yak"
"""The other teams. The first has the short stored names, and the last has prefixed ones."""
PROMPT = {"model": "small", "messages": [{"role": "user", "content": "Hello"}]}
_WRITER = """
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    "TEAM.writer", "return_risk", Spine("lake.orders", time="ordered_at", label="order_id"),
    RollingSplit(days(9), days(1), days(1)), framework="language",
    parameters={"base": "owner/model", "prompt": "{{customer_id}}"},
)
"""


@dataclass(frozen=True, slots=True)
class Target:
    """The names by which a caller aims at the resources of a project."""

    project: str
    prefix: str = ""

    def name(self, short: str) -> str:
        """A resource of the template."""
        return f"{self.prefix}{short}"

    @property
    def family(self) -> str:
        """The model family."""
        return f"{self.project}.returns"

    @property
    def version(self) -> str:
        """Its first version."""
        return f"{self.family}:1"

    @property
    def run(self) -> str:
        """A training that has not ended."""
        return f"{self.family}-open"

    @property
    def key(self) -> str:
        """An API key: the project's own, or for stored names the one that an operator made."""
        return self.operators_key if self.prefix.endswith(".") else self.name("partner")

    @property
    def operators_key(self) -> str:
        """The name of an operator's key for the deployed model, and of one for the gateway."""
        return f"{self.project}-partner"

    @property
    def prompt(self) -> str:
        """A stored prompt."""
        return f"{self.project}/greeting" if self.prefix else "greeting"


def resource(kind: str, name: str, project: str, **spec: Any) -> dict[str, Any]:
    """A resource as people write it."""
    about = {"name": name, "project": project}
    return {"apiVersion": "tondo/v1", "kind": kind, "metadata": about, "spec": spec}


def build(folder: Path) -> None:
    """Fills the installation in TONDO_HOME, from projects that it creates in a folder."""
    local_store(open_platform()).serve_llm("owner/model", "base", wait=False)
    for team in (FIRST, TEAM, LAST):
        _add_team(folder / team, Target(team, f"{team}/"))
    _tondo("models", "export", f"{TEAM}.returns:1", "--out", folder / "exported.tondo")


def _add_team(folder: Path, target: Target) -> None:
    team, family = target.project, target.family
    _tondo("init", folder)
    (folder / "models" / "writer").mkdir()
    (folder / "models" / "writer" / "model.py").write_text(_WRITER.replace("TEAM", team))
    arms = [{"name": "control"}, {"name": "new", "version": 2}]
    for window in ("30d", "7d"):  # so that the monitor has a change to undo
        more = [
            resource("Monitor", "watch", team, family=family, window=window),
            resource("Schedule", "weekly", team, family=family, cron="0 3 * * 1"),
            resource("Experiment", "trial", team, model="returns", arms=arms),
            resource("Adapter", "writer", team, family=f"{team}.writer", base="base"),
        ]
        (folder / "more.yaml").write_text(yaml.safe_dump_all(more))
        _tondo("apply", folder, "--yes")
    for source in ("orders", "returns"):
        _tondo("features", "ingest", target.name(source), folder / "data" / f"{source}.csv")
    _tondo("features", "materialize", target.name("buying"))
    platform = open_platform()
    for depth in (2, 3) if team == TEAM else ():  # the other teams' packages are never opened
        _tondo("train", family, "--local", "--set", f"max_depth={depth}")
    with platform.gallery_writer("a test") as gallery:
        while len(gallery.list(family)) < 2:
            gallery.create(ModelVersion(family, "0" * 64, "return_risk"))
        gallery.move_alias(family, "champion", 2, None)
    with platform.catalog_writer("a test") as catalog:
        save_run(
            catalog, target.run, {"model": family}, build_run_status(RUNNING, "training", 1, {})
        )
    model = replace(platform, project=team).resolve_model("returns")
    for name in (target.key, target.operators_key):
        _tondo("keys", "create", name, "--only", f"models/{model}")
    _tondo("llm", "keys", "create", target.operators_key, "--project", team)
    _tondo("alerts", "silence", f"Deployment/{target.name('returns')}", "--for", "1d")
    open_prompt_store(platform).add(target.prompt, PROMPT)


def _tondo(*arguments: object) -> None:
    assert run([str(each) for each in arguments]) == 0, arguments


@contextmanager
def open_run(platform: Platform, run_id: str) -> Iterator[None]:
    """Keeps a run alive, as its process would, until it is cancelled or the block ends."""
    folder, has_begun, is_over = platform.home.training / run_id, Event(), Event()
    folder.mkdir(parents=True)

    def work() -> None:
        with hold_run_lock(folder):
            has_begun.set()
            while not (is_over.wait(0.1) or read_canceling_user(folder)):
                pass

    thread = Thread(target=work)
    thread.start()
    has_begun.wait()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def digest(platform: Platform, team: str, now: str) -> dict[str, Any]:
    """Everything that a team owns, with its online features as of a fixed time."""
    families, target, operator = (
        projects_by_family(platform),
        Target(team, f"{team}/"),
        local_identity(team),
    )
    with platform.catalog() as catalog:
        stored = [
            each for each in catalog.list() if resource_project(each.resource, families) == team
        ]
    addresses = {each.resource.address for each in stored}
    tables = [each.resource.definition.table for each in stored if each.resource.kind == "Source"]
    with platform.gallery() as gallery:
        versions = [to_data(each) for each in gallery.list(target.family)]
        aliases = gallery.history(target.family)
    lake, prompts = platform.lake(), open_prompt_store(platform)
    values = {"features": "buying:*", "keys": {"customer_id": "c7"}, "at": now}
    _, silences = AlertStore(platform.home.alerts).read(platform.clock.now())
    keys = [*key_operations.list_keys.call(platform, operator)]
    keys += llm_operations.list_llm_keys.call(platform, operator)
    parts = {
        "resources": [to_resource_document(each) for each in stored],
        "versions": versions,
        "aliases": aliases,
        "cancelled runs": [read_canceling_user(platform.home.training / target.run)],
        "tables": [lake.history(table) for table in tables],
        "online": read_values.call(platform, operator, request=values)["values"],
        "keys": [key for key in keys if team in str(key)],
        "prompts": {
            name: (prompts.versions(name), prompts.labels(name))
            for name in prompts.names()
            if name.startswith(f"{team}/")
        },
        "silences": {name: each for name, each in silences.items() if name in addresses},
    }
    assert all(parts.values()), "an empty part could not show a change"
    return parts
