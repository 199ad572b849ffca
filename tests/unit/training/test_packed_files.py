"""A model gets the files that its project means, wherever the command runs."""

from __future__ import annotations

from itertools import product
from pathlib import Path

import pytest

from tondo.features.errors import BadInput
from tondo.training.trainers.packed_files import pack_files

FILES = Path("models/rule/files")


def write(folder, content):
    if content is not None:
        (folder / FILES).mkdir(parents=True, exist_ok=True)
        (folder / FILES / "k.txt").write_text(content)


@pytest.mark.parametrize(("in_project", "here"), list(product([None, "1", "2"], repeat=2)))
def test_a_relative_path_has_one_meaning_or_is_refused(tmp_path, monkeypatch, in_project, here):
    """A step may also have written the files into the working directory."""
    write(tmp_path / "shop", in_project)
    write(tmp_path, here)
    monkeypatch.chdir(tmp_path)
    contents = {in_project, here} - {None}
    if len(contents) != 1:
        with pytest.raises(BadInput, match="is ambiguous" if contents else "were not found at"):
            pack_files(FILES, tmp_path / "shop")
        return
    files, _ = pack_files(FILES, tmp_path / "shop")
    assert {name: file.read_text() for name, file in files.items()} == {"k.txt": contents.pop()}


def test_a_single_file_is_packed_under_its_name(tmp_path):
    """The class finds it in its folder."""
    write(tmp_path, "1")
    assert list(pack_files(FILES / "k.txt", tmp_path)[0]) == ["k.txt"]


@pytest.mark.parametrize(("content", "has_changed"), [("1", False), ("2", True), (None, True)])
def test_files_are_compared_in_a_copy_of_the_project(tmp_path, content, has_changed):
    """Each training on a platform elsewhere gets a new copy."""
    write(tmp_path / "first", "1")
    write(tmp_path / "second", content)
    assert pack_files(FILES, tmp_path / "first")[1].have_changed(tmp_path / "second") == has_changed
