"""A run compares a project's files with what is applied, also if they read another project."""

import pytest

from tests.support.app.marker.world import GUEST, build
from tondo.app.access.roles import Identity, Role, caller
from tondo.app.client.local import local_store
from tondo.features.findings import FindingError
from tondo.serving.errors import Forbidden


@pytest.mark.thorough
def test_edits_that_read_another_project_are_found_and_need_the_right_to_its_data(tmp_path):
    world = build(tmp_path)  # trains the guest's model, whose service has a view of the vault
    store, project = local_store(world.platform), tmp_path / GUEST
    definitions, model = project / "definitions.py", project / "models" / "m" / "model.py"
    model.write_text(model.read_text().replace('segments=["payroll:grade"],', ""))
    shared = definitions.read_text()
    definitions.write_text(shared.replace(', "vault/payroll:*"', ""))
    store.apply(project)
    definitions.write_text(shared)

    with pytest.raises(FindingError, match=r"(?s)unapplied-features.*payroll:salary"):
        store.train("guest.m", local=True)

    options = {"every": "5d", "label_delay": "0s", "project": project, "local": True}
    assert "The features are the project's" in str({**store.backtest("guest.m", **options)})
    token = caller.set(Identity("guest", {GUEST: Role.DEVELOPER}))
    try:
        with pytest.raises(Forbidden):
            store.backtest("guest.m", **options)
        definitions.write_text(shared.replace(', "vault/payroll:*"', ""))
        assert "project's" not in str({**store.backtest("guest.m", **options)})
    finally:
        caller.reset(token)
