"""Stored code outlives its project: through training, exports, backups and damage."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest

import tondo as python_api
from tests.conftest import Tondo
from tests.support.app.code_project import (
    PAYMENT,
    cache,
    edit,
    forget_code,
    last_amount,
    project,
)
from tests.support.app.model_import import MODEL, payments
from tests.support.findings.texts import finding_texts
from tests.support.training.learnable_flights import flights_model
from tondo import features as f
from tondo.app.access.roles import Identity, Role
from tondo.app.errors import DefinitionError
from tondo.app.installation import entry_point
from tondo.app.installation.compose import open_platform
from tondo.app.models.registry.service.exchange import import_version
from tondo.app.projects.apply.service import sending
from tondo.app.projects.apply.service.loading.execution import run_file
from tondo.app.projects.user_code.service.inspection import verify_bundles
from tondo.features.user_code.listings import open_captured
from tondo.features.user_code.locations import bundle_folder, captured_bundle, register_store
from tondo.features.user_code.store import CodeStore
from tondo.serving.errors import Forbidden
from tondo.training.canvas import Spine

__all__ = ["cache", "project"]
pytestmark = pytest.mark.thorough


def predictions(client: Any) -> list[float]:
    rows = payments().rename_columns(["card", "amount", "event_time"])
    return list(client.predict_rows("shop.fraud:1", rows)["prediction"].to_pylist())


def test_a_model_keeps_its_code(
    project: Path, cache: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (project / "models" / "fraud").mkdir(parents=True)
    (project / "models" / "fraud" / "model.py").write_text(f"import definitions\n{MODEL}")
    (project / "rates" / "rate.txt").write_text("2".ljust(20_000))
    client, platform = python_api.open(), open_platform()
    upload = platform.home.training / "upload"
    client.apply(project)
    client.ingest("payments", payments())
    monkeypatch.setattr(sending, "_MAX_BYTES", 10_000)
    with sending.pack_project(project) as archive:
        sending.extract_project(archive, upload, "shop")
    assert not (upload / "rates").exists()
    client.train("shop.fraud", project=upload, local=True)
    expected = predictions(client)
    assert len(set(expected)) > 1

    edit(project, "amount * rate", "0.0")
    client.apply(project)
    other_client = python_api.open(tmp_path / "other")
    other_client.apply(project)
    other_client.ingest("payments", payments())
    shutil.rmtree(project / "rates")
    with platform.gallery() as gallery:
        shutil.rmtree(platform.artifacts().path(gallery.get("shop.fraud", 1).digest))
    forget_code(cache)
    assert client.rebuild("shop.fraud:1")["restored"]
    assert predictions(client) == expected

    file = tmp_path / "fraud.tondo"
    key = client.export_model("shop.fraud:1", file)["key"]
    forget_code(cache)
    other = open_platform(home=tmp_path / "other")
    with pytest.raises(Forbidden, match="function convert"):
        import_version(other, "shop.fraud", file, [key], Identity("bo", {"shop": Role.DEVELOPER}))
    assert len(other.code_store().digests()) == 2, "the edited function, and the model's files"
    import_version(other, "shop.fraud", file, [key], Identity("ann", {"shop": Role.OWNER}))
    assert len({*other.code_store().digests()} & {*platform.code_store().digests()}) == 2
    assert verify_bundles(other) == (3, [])
    assert predictions(other_client) == expected


def test_code_is_restored_and_moves_with_the_home(
    project: Path, cache: Path, tondo: Tondo, tondo_home: Path, tmp_path: Path
) -> None:
    for name in ("uv.lock", "lookup.db"):  # backups skip locks, and open databases
        (project / "rates" / name).write_text(name)
    python_api.open().apply(project)
    python_api.open().ingest("payments", [PAYMENT])
    assert tondo("backup", tmp_path / "backups").code == 0
    for folder in (project, tondo_home):
        shutil.rmtree(folder)
    assert tondo("restore", tmp_path / "backups", "--yes").code == 0
    forget_code(cache)
    assert last_amount(python_api.open(tondo_home.rename(tmp_path / "moved"))) == 10


def test_the_doctor_finds_damage_and_its_hints_repair_it(project: Path, tondo: Tondo) -> None:
    def finding() -> Any:
        return next(each for each in tondo("doctor", "-o", "json").data if each["check"] == "code")

    assert tondo("apply", project, "--yes").code == 0
    for area, message in (("bundles", "bundle is damaged"), ("files", "rate.txt is damaged")):
        (file,) = (open_platform().home.code / area).iterdir()
        file.write_text("9")
        problem = finding()
        assert problem["state"] == "broken"
        assert message in problem["found"]
        if path := problem["found"].partition("first delete ")[2]:
            Path(path).unlink()
        assert tondo("apply", project, "--yes").code == 0
        assert finding()["state"] == "ok"


def test_changes_and_stored_code_are_readable(project: Path, tondo: Tondo) -> None:
    assert "new code: function convert" in tondo("plan", project).out
    assert not open_platform().home.code.exists()
    tondo("apply", project, "--yes")
    edit(project, "* rate", "/ rate")
    (project / "rates" / "rate.txt").write_text("4")
    assert "convert: files changed: rates/rate.txt" in tondo("plan", project).out
    edit(project, "files=[", 'memory=1e9, requirements=["h3==4.3.1"], files=[')
    assert {
        "function convert: code changed",
        "function convert: memory changed",
        "function convert: requirements changed: none -> h3==4.3.1",
        "-    return amount * rate",
        "+    return amount / rate",
    } <= set(map(str.strip, tondo("diff", project).out.splitlines()))
    for ref in ("spending", "spending:last"):
        assert "\n    return amount * rate\n" in tondo("features", "describe", ref, "--code").out
    assert tondo("features", "describe", "fraud", "--code").code == 2


def test_a_training_set_keeps_unapplied_code(project: Path) -> None:
    client = python_api.open()
    client.ingest("payments", [PAYMENT], project=project)
    client.create_training_set([PAYMENT], "fraud", time="paid_at", project=project)
    assert verify_bundles(open_platform()) == (1, [])


def test_a_model_cannot_call_a_function(project: Path) -> None:
    convert = run_file(project / "definitions.py").convert
    with pytest.raises(
        DefinitionError, match=r"(?s)column 'a' calls function convert.*RequestView"
    ):
        flights_model(columns={"a": convert(f.ref("spending:last"))})
    is_large = convert(f.col("amount")) > 1
    for options in ({"label": is_large}, {"label": "amount", "where": is_large}):
        with pytest.raises(DefinitionError, match="calls function convert"):
            Spine("lake.payments", time="paid_at", **options)


def test_bundles_are_fetched_from_object_storage(
    project: Path, cache: Path, storage: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in storage.environment.items():
        monkeypatch.setenv(name, value)
    (project / "rates" / "empty").touch()
    python_api.open().apply(project)
    (digest,) = open_platform().code_store().digests()
    store, bundle = CodeStore(f"{storage.bucket('code-bundles')}/code"), captured_bundle(digest)
    assert bundle is not None
    store.put(*open_captured(bundle), staged=True)
    store.remove_staged(float("inf"))
    assert len(store.missing_files(open_captured(bundle)[0])) == 2
    store.put(*open_captured(bundle))
    store.remove_staged(float("inf"))
    forget_code(cache)
    register_store(store.location)
    assert store.has(digest)
    assert (bundle_folder(digest) / "files" / "rates" / "rate.txt").read_text() == "2"


def test_runs_and_scheduled_loads_keep_no_traceback(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (project / "models" / "fraud").mkdir(parents=True)
    (project / "models" / "fraud" / "model.py").write_text(f"import definitions\n{MODEL}")
    amounts = [payments()["amount"][index].as_py() for index in (0, -1)]
    edit(project, "amount * rate", f"float('private'.upper()) if amount in {amounts} else amount")
    client = python_api.open()
    client.apply(project)
    client.ingest("payments", payments())
    (view,) = open_platform().library().views()
    assert "PRIVATE" in str({**client.materialize(view.name)})
    run = client.train("shop.fraud", project=project, local=True)
    monkeypatch.setattr(entry_point, "is_background", True)
    for result in (run, client.materialize(view.name, full=True)):
        assert "a failure of the function convert" in str(finding_texts(result))
        assert "PRIVATE" not in str({**result})
