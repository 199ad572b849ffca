"""Between an upgrade and its restart, commands do not change the running platform."""

import pytest

from tondo.app.control.client import check_release
from tondo.app.errors import Conflict
from tondo.app.version import RELEASE


@pytest.mark.parametrize("status", [{}, {"release": "0.10.0"}])
def test_an_earlier_release_must_be_restarted(status: dict[str, str]) -> None:
    with pytest.raises(Conflict, match="tondo restart"):
        check_release(status)


@pytest.mark.parametrize("release", [RELEASE, "10.0.0"])
def test_a_job_finishes_on_the_same_or_a_later_release(release: str) -> None:
    check_release({"release": release})
