"""Bundles come out of a store as they went in, or not at all."""

from __future__ import annotations

import io
import os
import pickle
import random
import time
from pathlib import Path

import orjson
import pytest

from tests.support.app.code_project import cache, forget_code
from tondo.features.errors import DamagedData, NotFound
from tondo.features.user_code import unpacking
from tondo.features.user_code.bundles import Bundle, build_manifest
from tondo.features.user_code.listings import open_captured, parse_listing
from tondo.features.user_code.locations import (
    bundle_folder,
    register_store,
    remember_bundle,
    store_variables,
    with_stores,
)
from tondo.features.user_code.store import CodeStore

__all__ = ["cache"]


def make_bundle(folder: Path, contents: dict[str, bytes], text: str = "run = abs") -> Bundle:
    files = {name: folder / f"input-{index}" for index, name in enumerate(contents)}
    for name, file in files.items():
        file.write_bytes(contents[name])
    code = {"entry.py": text}
    return Bundle(build_manifest("entry:run", None, [], code, files), code, files)


def unpacked_files(bundle: Bundle) -> dict[str, bytes]:
    root = bundle_folder(bundle.digest) / "files"
    return {str(p.relative_to(root)): p.read_bytes() for p in root.rglob("*") if p.is_file()}


@pytest.fixture
def store(tmp_path: Path, cache: Path) -> CodeStore:
    register_store(str(tmp_path / "code"))
    return CodeStore(str(tmp_path / "code"))


def test_cleanup_keeps_exactly_the_files_of_permanent_bundles(
    store: CodeStore, tmp_path: Path
) -> None:
    generator, names = random.Random(1), ["a.gz", "b/é c.db", "b/d/.lock", "manifest.json"]
    permanent, staged = [], []
    for index in range(12):
        selected_names = generator.sample(names, generator.randrange(5))
        contents = {name: b"x" * generator.randrange(12) for name in selected_names}
        bundle = make_bundle(tmp_path, contents, f"run = {index}")
        store.put(*open_captured(bundle), staged=bool(index % 2))
        (staged if index % 2 else permanent).append((bundle, contents))
    store.remove_staged(time.time() - 60)
    assert all(store.has(bundle.digest, or_staged=True) for bundle, _ in staged)
    store.remove_staged(time.time() + 60)
    assert not any(store.listing(bundle.digest) for bundle, _ in staged)
    assert all(unpacked_files(bundle) == contents for bundle, contents in permanent)
    stored_contents = sorted(file.read_bytes() for file in tmp_path.glob("code/files/*"))
    assert stored_contents == sorted({data for _, each in permanent for data in each.values()})


def test_a_wrong_file_is_neither_stored_nor_unpacked(store: CodeStore, tmp_path: Path) -> None:
    listing, open_file = open_captured(make_bundle(tmp_path, {"a": b"good"}))
    with pytest.raises(DamagedData, match="checksum"):
        store.put(listing, lambda _: io.BytesIO(b"evil"))
    assert list(tmp_path.glob("code/*/*")) == []
    store.put(listing, open_file)
    Path(store.file_location(listing.files["a"])).write_bytes(b"evil")
    with pytest.raises(DamagedData, match="checksum"):
        bundle_folder(listing.digest)


def test_modified_copies_are_replaced_from_the_store(store: CodeStore, tmp_path: Path) -> None:
    remember_bundle(bundle := make_bundle(tmp_path, {"a": b"good"}))
    store.put(*open_captured(bundle))
    for file in (bundle_folder(bundle.digest) / "files" / "a", bundle.files["a"]):
        file.chmod(0o644)
        file.write_bytes(b"evil")
    assert unpacked_files(bundle) == {"a": b"good"}


def test_old_copies_are_evicted_unless_in_use(cache: Path, tmp_path: Path) -> None:
    def unpack(content: bytes) -> Path:
        remember_bundle(bundle := make_bundle(tmp_path, {"a": content}))
        return bundle_folder(bundle.digest)

    used, unused = unpack(b"1"), unpack(b"2")
    os.close(unpacking._pins._descriptors.pop(unused))
    for folder in (used, unused):
        os.utime(folder, (1, 1))
    unpack(b"3")
    assert (used.exists(), unused.exists()) == (True, False)
    assert {file.read_bytes() for file in used.parent.glob("*.file")} == {b"1", b"3"}


def test_tasks_and_children_get_the_stores(
    store: CodeStore, cache: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.put(*open_captured(bundle := make_bundle(tmp_path, {})))
    task, variables = pickle.dumps(with_stores(bundle_folder)), store_variables()
    forget_code(cache)
    with pytest.raises(NotFound):
        bundle_folder(bundle.digest)
    assert pickle.loads(task)(bundle.digest).is_dir()
    forget_code(cache)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert bundle_folder(bundle.digest).is_dir()


@pytest.mark.parametrize("name", ["../b", "/b", "b//c", "", "a/b", "b\0"])
def test_invalid_paths_are_refused(tmp_path: Path, name: str) -> None:
    listing, _ = open_captured(make_bundle(tmp_path, {"a": b"", name: b""}))
    with pytest.raises(DamagedData, match="is invalid"):
        parse_listing(listing.digest, orjson.dumps(listing.data()))
