"""Two projects that use the same names, and a client of the control API for their members."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from starlette.testclient import TestClient

from tests.conftest import Tondo
from tests.unit.conftest import DEFINITIONS, DEPLOYMENT, MODEL, PROJECT
from tondo.app.api.application import build_app
from tondo.app.installation.compose import open_platform


class TwoProjects:
    """``shop`` and ``garden``. The second stores its names with the prefix ``garden.``."""

    def __init__(self, folder: Path, tondo: Tondo) -> None:
        self.folders = {name: folder / name for name in ("shop", "garden")}
        for name, path in self.folders.items():
            (path / "models" / "fraud").mkdir(parents=True)
            files = {
                "definitions.py": DEFINITIONS.replace(
                    "    event_time", '    stream="pay", event_time'
                ),
                "project.yaml": PROJECT,
                "deployment.yaml": DEPLOYMENT.replace("version:", "model: fraud, version:"),
                "models/fraud/model.py": MODEL,
            }
            for file, text in files.items():
                (path / file).write_text(text.replace("shop", name))
            applied = tondo("apply", path, "--yes")
            assert applied.code == 0, applied.err
        self.platform = open_platform()
        self.client = TestClient(build_app(self.platform), raise_server_exceptions=False)
        self._keys: dict[str, str] = {}

    def ask(self, who: str, path: str, body: Any = None, method: str = "", **query: Any) -> Any:
        """Sends a request as ``ROLE-PROJECT``, or as ``ROLE`` in all projects."""
        if who not in self._keys:
            role, *projects = who.split("-")
            self._keys[who] = self.platform.keys().create(who, role=role, projects=projects)
        headers = {"Authorization": f"Bearer {self._keys[who]}"}
        method = method or ("GET" if body is None else "POST")
        return self.client.request(
            method, f"/api/v1{path}", json=body, params=query, headers=headers
        )

    def get(self, who: str, path: str, **query: Any) -> Any:
        """The answer to a GET request, which must succeed."""
        answer = self.ask(who, path, **query)
        assert answer.status_code == 200, answer.text
        return answer.json()
