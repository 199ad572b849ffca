"""Model versions travel between installations, and only those of trusted ones are let in."""

from __future__ import annotations

import json
import re
import zipfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import tondo as python_api
from tests.conftest import Tondo
from tests.support.training.learnable_flights import flights_frame, flights_plan
from tests.support.training.made_packages import FAMILY, put
from tondo.app.access.signing import Signature, installation_public_key, sign
from tondo.app.catalog.run_phases import SUCCEEDED
from tondo.app.catalog.run_status import build_run_status, save_run
from tondo.app.errors import BadInput, DamagedData
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.models.registry.service import bundle
from tondo.app.models.registry.service.exchange import export_version, import_version
from tondo.training.gallery import Lineage, Metric, ModelVersion, to_data

Files = dict[str, bytes]


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Platform:
    """An installation whose second version is held, with a real package and an evaluation."""
    home = tmp_path_factory.mktemp("source")
    platform = open_platform(home=home / "home")
    plan, frame = flights_plan("late_request_only"), flights_frame(300)
    digest = put(platform.home.artifacts, plan, frame, "leg__distance")
    (home / "evaluation.json").write_text("{}")
    evaluation = platform.artifacts().put(home / "evaluation.json")
    made = ModelVersion(
        *(FAMILY, digest, "late"),
        metrics=(Metric("auc", 0.75), Metric("auc", None, "test", "origin=JFK")),
        primary_metric="auc",
        lineage=Lineage(run_id="run-2", commit="abc", parents=(1,)),
        inputs={"features": []},
        evaluation=evaluation,
    )
    with platform.gallery_writer("a test") as gallery:
        gallery.create(replace(made, lineage=Lineage(run_id="run-1")))
        gallery.create(made)
        gallery.label(FAMILY, 2, {"team": "eta"})
    with platform.catalog_writer("a test") as catalog:
        status = build_run_status(SUCCEEDED, "", 0, {"held": "it is worse"})
        save_run(catalog, "run-2", {"model": FAMILY}, status)
    return platform


@pytest.fixture
def file(source: Platform, tmp_path: Path) -> Path:
    """The exported second version."""
    return Path(export_version(source, f"{FAMILY}:2", tmp_path / "late.tondo")["file"])


def rewritten(file: Path, change: Callable[[Files], None]) -> Path:
    """The file with other contents."""
    with zipfile.ZipFile(file) as archive:
        files = {name: archive.read(name) for name in archive.namelist()}
    change(files)
    with zipfile.ZipFile(file, "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return file


def test_a_version_arrives_as_it_left(source: Platform, tmp_path: Path, tondo: Tondo) -> None:
    """The same package, metrics and evaluation, and where it came from; held there, held here."""
    file = tmp_path / "late.tondo"
    key = python_api.open(source.home.root).export_model(f"{FAMILY}:2", file)["key"]
    assert source.home.signing_key.stat().st_mode & 0o777 == 0o600
    refused = tondo("models", "import", FAMILY, file)
    assert (refused.code, f"late.tondo was rejected: signing key {key}" in refused.err) == (
        1,
        1,
    )
    home = open_platform().home
    assert [path for path in home.root.rglob("*") if path.is_file()] == [home.changes]
    done = tondo("models", "import", FAMILY, file, "--trust", key, "-o", "json")
    assert (done.code, done.data["version"]) == (0, f"{FAMILY}:1")
    with source.gallery() as theirs, open_platform().gallery() as ours:
        sent, (arrived,) = theirs.get(FAMILY, 2), ours.list()
    origin = arrived.lineage.origin
    assert (origin["version"], origin["key"]) == (f"{FAMILY}:2", key)
    assert origin["parents"] == [f"{FAMILY}:1"]
    assert arrived.lineage == replace(sent.lineage, parents=(), origin=origin)
    same = ("digest", "metrics", "primary_metric", "evaluation", "inputs")
    assert [getattr(arrived, name) for name in same] == [getattr(sent, name) for name in same]
    for digest in (sent.digest, sent.evaluation):
        assert open_platform().artifacts().path(digest).exists()
    assert f"version: {FAMILY}:2" in tondo("models", "lineage", FAMILY).out
    promoted = tondo("models", "promote", f"{FAMILY}:1")
    assert (promoted.code, "held by its gates: it is worse" in promoted.err) == (1, True)


def test_a_pruned_version_comes_back(source: Platform, file: Path) -> None:
    """An installation accepts its own signature; the version is the same as before."""
    with source.gallery_writer("a test") as gallery:
        version = gallery.get(FAMILY, 2)
        gallery.prune([(FAMILY, 2)])
    assert source.artifacts().remove(version.digest, 2**62)
    assert import_version(source, FAMILY, file, ()).name == f"{FAMILY}:2"
    with source.gallery() as gallery:
        assert gallery.get(FAMILY, 2) == version
    assert source.artifacts().path(version.digest).exists()


ALTERED = "was altered after it was signed"
OTHER = "ed25519:" + "0" * 64
MANIFEST, SIGNATURE = "package/manifest.json", "signature.json"


def a_byte_of_the_model(files: Files) -> None:
    """Changes it."""
    name = next(name for name in files if name.endswith(".ubj"))
    files[name] = files[name][:-1] + b"?"


def replaced(name: str, old: str, new: str) -> Callable[[Files], None]:
    """Writes something else into one of the files."""
    return lambda files: files.update({name: re.sub(old.encode(), new.encode(), files[name])})


@pytest.mark.parametrize(
    ("change", "error", "said"),
    [
        (lambda files: files.pop(SIGNATURE), BadInput, "is not signed"),
        (lambda files: files.pop(MANIFEST), DamagedData, "is corrupt"),
        (replaced("tondo-version.json", "0.75", "0.95"), DamagedData, ALTERED),
        (replaced(SIGNATURE, "ed25519:[0-9a-f]+", OTHER), DamagedData, ALTERED),
        (replaced(SIGNATURE, ".+", "[]"), DamagedData, ALTERED),
        (
            replaced(MANIFEST, "$", " "),
            DamagedData,
            f"entry '{MANIFEST}' does not match the signed manifest",
        ),
        (a_byte_of_the_model, DamagedData, "the package does not match its signed digest"),
    ],
    ids=["unsigned", "lost", "better", "other signer", "nonsense", "longer", "other model"],
)
def test_an_altered_file_is_rejected_by_name(
    source: Platform, file: Path, change: Any, error: type[Exception], said: str
) -> None:
    """Nothing is registered or stored."""
    here, key = open_platform(), installation_public_key(source.home.signing_key)
    with pytest.raises(error, match=f"late.tondo was rejected: .*{said}"):
        import_version(here, FAMILY, rewritten(file, change), [key, OTHER])
    assert [path for path in here.home.root.rglob("*") if path.is_file()] == []


@pytest.mark.parametrize(
    "name", ["../outside", "/tmp/outside", "package/../../outside", "a//b", "."]
)
def test_no_file_is_written_outside(source: Platform, tmp_path: Path, name: str) -> None:
    """Even one that a trusted installation has signed."""
    record = json.dumps({"format": 1, "files": {name: 1}}).encode()
    signature = sign(source.home.signing_key, b"tondo model version\n" + record)
    with zipfile.ZipFile(tmp_path / "bad.tondo", "w") as archive:
        archive.writestr("tondo-version.json", record)
        archive.writestr(
            "signature.json", json.dumps({"key": signature.key, "value": signature.value})
        )
        archive.writestr(name, b"x")
    folder = tmp_path / "a" / "folder"
    with (
        pytest.raises(DamagedData, match="does not match the signed manifest"),
        bundle.open_bundle(tmp_path / "bad.tondo") as opened,
    ):
        opened.extract(folder)
    assert not (tmp_path / "a").exists()


@pytest.mark.parametrize(
    ("name", "left"), [("late.tondo", 0), ("late", 3), ("late.json", 100), ("late", -1)]
)
def test_a_file_that_was_cut_off_is_damaged(
    source: Platform, file: Path, tondo: Tondo, name: str, left: int
) -> None:
    """A copy that stopped, whatever it is called; without a content, only the name tells."""
    cut = file.parent / "cut" / name
    cut.parent.mkdir()
    cut.write_bytes(file.read_bytes()[:left])
    ran = tondo("models", "import", FAMILY, cut)
    assert ran.code == 1
    is_known = name.endswith(".tondo") or left not in (0, 3)
    assert (f"{name} was rejected: the file is corrupt" in ran.err) is is_known


def test_a_missing_file_is_reported(tondo: Tondo, tmp_path: Path) -> None:
    """Before anything else about it."""
    for name in ("late.tondo", "late.json"):
        ran = tondo("models", "import", FAMILY, tmp_path / name, "--trust", OTHER)
        assert f"file {tmp_path / name} not found" in ran.err


@pytest.mark.parametrize("place", ["version", "lineage", "metrics"])
def test_a_version_of_a_later_release_asks_for_that(
    source: Platform, tmp_path: Path, place: str
) -> None:
    """It has a field that this release does not know, and the signature fits."""
    with source.gallery() as gallery:
        data = to_data(gallery.get(FAMILY, 1))
    parts = {"version": data, "lineage": data["lineage"], "metrics": data["metrics"][0]}
    parts[place]["carbon"] = 1
    record = {"version": data, "held": ""}
    bundle.write_bundle(tmp_path / "new.tondo", record, {}, source.home.signing_key)
    with pytest.raises(BadInput, match="was written by a newer Tondo release") as refused:
        import_version(source, FAMILY, tmp_path / "new.tondo", ())
    assert refused.value.hint == "Upgrade Tondo."


def test_another_compression_is_rejected(source: Platform, file: Path) -> None:
    """Its errors are of other kinds, and no export has it."""
    with zipfile.ZipFile(file, "a") as archive:
        archive.writestr("more", b"x", zipfile.ZIP_LZMA)
    with pytest.raises(DamagedData, match="unsupported compression method"):
        import_version(source, FAMILY, file, ())


def test_a_file_that_is_too_large_is_rejected(
    source: Platform, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before any of it is unpacked."""
    monkeypatch.setattr(bundle, "MAX_BUNDLE_BYTES", 1_000)
    here = open_platform()
    with pytest.raises(BadInput, match="the uncompressed size exceeds"):
        import_version(here, FAMILY, file, [installation_public_key(source.home.signing_key)])


def test_options_that_make_no_sense_are_refused(tondo: Tondo, file: Path, tmp_path: Path) -> None:
    """A wrong key, another family, a fill for an export, and trust for a file without signature."""
    (tmp_path / "model.json").write_text("{}")
    for given, said in (
        (("x.y", file, "--trust", "abc"), "'abc' is not a valid installation key"),
        ((FAMILY, file, "--fill", "0"), "can only be imported unchanged"),
        ((FAMILY, tmp_path / "model.json", "--trust", OTHER), "was not written by"),
    ):
        ran = tondo("models", "import", *given)
        assert ran.code, given
        assert said in ran.err


def test_trust_can_be_a_setting(
    source: Platform, file: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Several keys, separated by commas; what is refused then is the wrong family."""
    keys = f"ed25519:{'0' * 64}, {installation_public_key(source.home.signing_key)}"
    monkeypatch.setenv("TONDO_MODELS_TRUSTED_KEYS", keys)
    other = tondo("models", "import", "other.family", file)
    assert f"version belongs to family {FAMILY}, not other.family" in other.err
    monkeypatch.setenv("TONDO_MODELS_TRUSTED_KEYS", "abc")
    assert tondo("models", "list").code == 2


def test_a_signature_is_for_one_content_and_key(tmp_path: Path) -> None:
    """It does not fit other bytes; a key that exists is used again, a damaged one is reported."""
    made = sign(tmp_path / "key", b"content")
    assert made == sign(tmp_path / "key", b"content")
    assert made.is_valid_for(b"content")
    assert not made.is_valid_for(b"other")
    assert not Signature(sign(tmp_path / "other", b"").key, made.value).is_valid_for(b"content")
    (tmp_path / "key").write_text("abc")
    with pytest.raises(DamagedData, match="does not contain a valid private key"):
        sign(tmp_path / "key", b"content")
