"""Code in definitions reaches a remote platform, but only from those who may upload code."""

from __future__ import annotations

import random
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import yaml

import tondo
from tests.support.app.code_project import (
    PAYMENT,
    cache,
    edit,
    forget_code,
    last_amount,
    project,
    write_project,
)
from tests.support.loopback import on_port
from tondo.app.api.application import build_app
from tondo.app.client.connection import Connection
from tondo.app.client.store import Store
from tondo.app.client.transport import as_documents
from tondo.app.errors import AppError, BadInput
from tondo.app.installation.compose import open_platform
from tondo.app.projects.apply.service.loading.paths import load_library

__all__ = ["cache", "project"]
pytestmark = pytest.mark.thorough
Connect = Callable[..., Store]
DERIVED = """
def keep(payments):
    return payments.limit(10)

copy = f.Source(
    "copy", table="lake.copy", event_time="paid_at", schema=payments.schema, derived=%s
)
fraud ="""


@pytest.fixture
def connect(project: Path, tmp_path: Path) -> Iterator[Connect]:
    """Connects with a role in shop or garden, which have no definitions yet."""
    for folder in (project, write_project(tmp_path / "garden")):
        tondo.open().apply(folder / "project.yaml")
    with ExitStack() as stack:

        def connect_as(role: str, name: str = "shop") -> Store:
            platform = open_platform()
            key = platform.keys().create(f"{name}-{role}", role=role, projects=[name])
            port = stack.enter_context(on_port(build_app(platform)))
            return tondo.connect(f"http://127.0.0.1:{port}", key)

        yield connect_as


def code_audit() -> list[tuple[str, str]]:
    entries = tondo.open().audit()
    return [(each["actor"], each["action"]) for each in entries if "code" in each["action"]]


def test_only_missing_files_are_uploaded(
    connect: Connect, project: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes, send = [], Connection._send_bytes

    def count_bytes(self: Connection, method: str, path: str, data: bytes, **query: Any) -> Any:
        sizes.append(len(data))
        return send(self, method, path, data, **query)

    monkeypatch.setattr(Connection, "_send_bytes", count_bytes)
    (project / "rates" / "large").write_bytes(random.Random(0).randbytes(40_000_000))
    owner = connect("owner")
    owner.apply(project)
    assert sum(sizes) == 40_000_001
    edit(project, "* rate", "* rate + 1")
    (project / "rates" / "rate.txt").write_text("10")
    owner.apply(project)
    assert sum(sizes) == 40_000_003
    assert code_audit() == [("key:shop-owner", "upload code"), ("key:shop-owner", "apply code")] * 2
    shutil.rmtree(open_platform().home.code)
    owner.apply(project)  # changes nothing, but restores the code
    shutil.rmtree(project)
    forget_code(cache)
    tondo.open().ingest("payments", [PAYMENT])
    assert last_amount(tondo.open()) == 51


def test_a_developer_can_use_code_but_not_change_it(connect: Connect, project: Path) -> None:
    owner, developer = connect("owner"), connect("developer")
    owner.apply(project)
    edit(project, '{"last"', '{"next": f.last(convert(f.col("amount") + 1)), "last"')
    assert developer.apply(project)["counts"]["meaning"] == 2
    (project / "rates" / "rate.txt").write_text("3")
    owner.plan(project)
    assert len(open_platform().code_store().digests()) == 1
    for call in (developer.plan, developer.diff, developer.apply):
        with pytest.raises(AppError, match=r"\(function convert\).*owner role in project shop"):
            call(project)
    services = [
        each for each in as_documents(owner._load([project])[0]) if each["kind"] == "FeatureService"
    ]
    with pytest.raises(AppError, match="upload code"):  # a service has a copy of its views
        developer._transport.connection.ask("POST", "/apply", {"resources": services})
    with pytest.raises(AppError, match="upload code"):
        last_amount(developer, project=project)
    owner.apply(project)
    with pytest.raises(AppError, match="upload code"):
        developer.undo("FeatureView", "spending")
    assert "files changed" in str(owner.undo("FeatureView", "spending")["fields"])


@pytest.mark.parametrize(
    "derived",
    [
        'f.Select("SELECT * FROM payments WHERE amount < abs(10)", inputs=[payments])',
        "f.RayData(keep, inputs=[payments])",
    ],
)
def test_derived_tables_are_code(connect: Connect, project: Path, derived: str) -> None:
    owner, developer = connect("owner"), connect("developer")
    edit(project, "fraud =", DERIVED % derived)
    owner.apply(project)
    edit(project, '"copy", ', '"copy", description="Some payments.", ')
    assert developer.apply(project)["counts"]["text"] == 1
    assert "(10)" in str(developer.describe("copy", code=True)["code"])
    edit(project, "(10)", "(11)")
    with pytest.raises(AppError, match="Source/copy has new or changed code"):
        developer.apply(project)
    assert "(11)" in str({**owner.diff(project)})


def test_code_of_another_project_is_not_approved(connect: Connect, project: Path) -> None:
    tondo.open().apply(project)
    garden = project.with_name("garden")
    owner, developer = connect("owner", "garden"), connect("developer", "garden")
    documents = as_documents(owner._load([garden])[0])
    with pytest.raises(AppError, match="upload code"):
        developer._transport.connection.ask("POST", "/apply", {"resources": documents})
    with pytest.raises(BadInput, match=r"function convert .* is not stored"):
        owner._transport.connection.ask("POST", "/diff", {"resources": documents})
    (garden / "shared.py").write_text(
        'from tondo import features as f\nrisk = f.FeatureService("risk", ["shop/spending:last"])'
    )
    assert developer.apply(garden / "shared.py")["counts"]["create"] == 1
    assert "garden.spending" in [each["name"] for each in owner.apply(garden)["changes"]]
    assert developer.change(garden).is_empty
    document = developer._transport.connection.ask("GET", "/resources/FeatureView/garden.spending")
    del document["events"]
    view = yaml.safe_load(yaml.safe_dump(document))
    assert (
        developer._transport.connection.ask("POST", "/apply", {"resources": [view]})["counts"][
            "unchanged"
        ]
        == 1
    )


def test_unapplied_views_are_joined_remotely(connect: Connect, project: Path) -> None:
    tondo.open().apply(project)
    tondo.open().ingest("payments", [PAYMENT])
    owner, viewer = connect("owner"), connect("viewer")
    assert last_amount(viewer, load_library(project).view("spending")) == 10
    edit(project, "* rate", "* rate + 2")
    draft = load_library(project).view("spending")
    assert last_amount(owner, draft) == 12
    assert code_audit()[-1] == ("key:shop-owner", "run code")
    with pytest.raises(AppError, match="new or changed code"):
        last_amount(viewer, draft)


def test_the_setting_decides(
    connect: Connect, project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TONDO_TRAINING_SENT_CODE", "developers")
    connect("developer").apply(project)
    monkeypatch.setenv("TONDO_TRAINING_SENT_CODE", "off")
    owner = connect("owner")
    edit(project, "* rate", "/ rate")
    with pytest.raises(AppError, match="code uploads are disabled"):
        owner.apply(project)
    tondo.open().apply(project)
    assert owner.change(project).is_empty


def test_bad_uploads_are_refused(connect: Connect, project: Path) -> None:
    tondo.open().apply(project)
    store, owner = open_platform().code_store(), connect("owner", "garden")
    listing = store.listing(store.digests()[0])
    assert listing is not None
    request, checksums = {"digest": listing.digest, "listing": listing.data()}, [*listing.sizes]
    with pytest.raises(AppError, match="upload code"):
        connect("developer")._transport.connection.ask("POST", "/code", request)
    assert owner._transport.connection.ask("POST", "/code", request) == {"checksums": checksums}
    file = owner._transport.connection.send_chunks("code", iter([b"3"]))
    changes = {
        "digest does not match": {"digest": "0" * 64},
        "code does not match": {"listing": listing.data() | {"code": {"captured_code.py": ""}}},
        "limit of 2 GB": {"listing": listing.data() | {"sizes": {checksums[0]: 10**10}}},
        "cannot read": {"listing": {"manifest": []}},
        "match its checksum": {"file": file, "checksums": checksums},
    }
    for message, change in changes.items():
        with pytest.raises(BadInput, match=message):
            owner._transport.connection.ask("POST", "/code", request | change)
    assert owner._transport.connection.ask("POST", "/code/missing", {"digests": [listing.digest]})[
        "digests"
    ]
