"""Locks between processes. Two descriptors in one process exclude each other in the same way."""

import psutil
import pytest

from tondo.features.errors import Conflict
from tondo.features.system.file_locks import PinnedPaths, file_lock, is_locked


def can_lock(path, **options):
    try:
        with file_lock(path, wait=False, create=False, **options):
            return True
    except BlockingIOError:
        return False


@pytest.mark.parametrize("first", [True, False])
@pytest.mark.parametrize("second", [True, False])
def test_only_shared_locks_coexist(tmp_path, first, second):
    path = tmp_path / "lock"
    assert not is_locked(path)
    assert not path.exists()
    with file_lock(path, shared=first):
        assert can_lock(path, shared=second) == (first and second)
        assert is_locked(path) != first
    assert can_lock(path)


def test_a_refused_lock_keeps_the_content_and_leaks_no_descriptor(tmp_path):
    (path := tmp_path / "lock").write_text("holder")
    with file_lock(path), pytest.raises(Conflict), file_lock(path, busy=Conflict("busy")):
        pass
    assert path.read_text() == "holder"
    assert str(path) not in [each.path for each in psutil.Process().open_files()]


def test_the_least_recently_used_pin_is_released(tmp_path):
    pins = PinnedPaths(2)
    assert not pins.pin(tmp_path / "a")
    for name in "abac":
        (tmp_path / name).mkdir(exist_ok=True)
        assert pins.pin(tmp_path / name)
    assert [can_lock(tmp_path / name) for name in "abc"] == [False, True, False]
