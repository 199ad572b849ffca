"""Which platform problems stop ``tondo deploy`` before it changes anything."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from tondo.app.client.deploy_steps import deploy
from tondo.app.errors import Conflict, Unavailable


@pytest.mark.parametrize(("name", "error"), [("checks", Conflict), ("cluster", Unavailable)])
def test_pending_alert_checks_do_not_stop_a_deploy(name, error):
    remote = Mock(_transport=Mock(is_local=False))
    remote.overview.return_value = {
        "needed": [{"kind": "Platform", "name": name, "text": "is not ready", "hint": ""}]
    }
    remote.apply.side_effect = Conflict("reached apply", "")
    with pytest.raises(error):
        deploy(remote, Path(), print)
