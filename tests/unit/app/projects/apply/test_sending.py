"""Projects that are sent: only what models need, and nothing beyond the folder they are sent to."""

from __future__ import annotations

import io
import subprocess
import tarfile
from pathlib import Path

import pytest

from tondo.app.errors import BadInput
from tondo.app.installation.current_project import detect_project
from tondo.app.projects.apply.service import sending
from tondo.app.projects.apply.service.sending import extract_project, pack_project

FILES = ("definitions.py", "models/a b/modèle.txt", ".env", ".git2/x", "a/__pycache__/b.pyc", "big")


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A folder with files of all kinds."""
    for name in FILES:
        file = tmp_path / "garden" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(name)
    return tmp_path / "garden"


def sent(project: Path, to: Path) -> list[str]:
    """The files that arrive."""
    with pack_project(project) as file:
        extract_project(file, to, "weeds")
    return sorted(str(path.relative_to(to)) for path in to.rglob("*") if path.is_file())


def test_only_code_is_sent(project: Path, tmp_path: Path) -> None:
    """Neither secrets nor caches, and in a repository nothing that Git ignores."""
    expected = ["big", "definitions.py", "models/a b/modèle.txt", "project.yaml"]
    assert sent(project, tmp_path / "one") == expected
    assert detect_project(tmp_path / "one") == "weeds"
    subprocess.run(["git", "init", "-q", str(project)], check=True)
    (project / ".gitignore").write_text("big\n")
    (project / "project.yaml").write_text("kind: Project\nmetadata: {name: roses}\n")
    assert sent(project, tmp_path / "two") == expected[1:]
    assert detect_project(tmp_path / "two") == "roses"
    (project / ".gitignore").write_text("*\n")
    assert sent(project, tmp_path / "three") == expected


def test_scripts_stay_executable(project: Path, tmp_path: Path) -> None:
    (project / "big").chmod(0o6777)
    sent(project, tmp_path / "there")
    assert (tmp_path / "there/big").stat().st_mode & 0o7777 == 0o755


def test_a_large_project_is_not_sent(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The largest file is named, as it is probably data."""
    monkeypatch.setattr(sending, "_MAX_BYTES", 30)
    (project / "big").write_bytes(bytes(31))
    with pytest.raises(BadInput, match="the limit is") as refused, pack_project(project):
        pass
    assert "such as big" in refused.value.hint


def archive(name: str, size: int, kind: bytes = tarfile.REGTYPE) -> bytes:
    """A packed file of zeros, or a link to the file beside the project."""
    written = io.BytesIO()
    with tarfile.open(fileobj=written, mode="w:gz") as made:
        member = tarfile.TarInfo(name)
        member.size, member.type, member.linkname = size, kind, "../sent"
        made.addfile(member, io.BytesIO(bytes(size)))
    return written.getvalue()


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"", "not a project archive"),
        (b"print()", "not a project archive"),
        (archive("x.py", 9_999)[:-20], "not a project archive"),
        (archive("../x.py", 1), "not a project archive"),
        (archive("x.py", 0, tarfile.SYMTYPE), "not a project archive"),
        (archive("x.py", 0, tarfile.LNKTYPE), "not a project archive"),
        (archive("x.py", 0, tarfile.FIFOTYPE), "not a project archive"),
        (archive("x.py", 300_000_000), "too large"),
    ],
    # Archives contain the time, so they cannot be the ids.
    ids=["empty", "text", "cut", "outside", "symlink", "hard link", "pipe", "large"],
)
def test_what_is_no_project_is_refused(tmp_path: Path, content: bytes, why: str) -> None:
    """Nothing is written beside the folder, and nothing is left in it."""
    (tmp_path / "sent").write_bytes(content)
    with pytest.raises(BadInput, match=why):
        extract_project(tmp_path / "sent", tmp_path / "there", "weeds")
    assert [path.name for path in tmp_path.iterdir()] == ["sent"]
