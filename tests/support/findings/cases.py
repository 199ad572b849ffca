"""The registry of the cases that raise each code, and a small project to run them in."""

from collections.abc import Callable
from functools import cached_property
from pathlib import Path

import tondo

CASES: dict[str, Callable] = {}
"""Each takes a ``Lab``, and reports or returns findings."""
_DEFINITIONS = """from tondo.features import *
from tondo.training import *
user = Entity("user", key="k")
schema = dict(k=str, t="time", known="time", x=float, s=str, flag=bool)
options = dict(table="lake.events", event_time="t", schema=schema)
events = Source("events", **{{k: v for k, v in (options | dict({source})).items() if v}})
v = FeatureView("v", **dict(entity=user, source=events, features=dict(y={feature})) | dict({view}))
svc = FeatureService("svc", [v])
{more}
"""


def case(function):
    """Registers a case under its name, which is the code with underscores."""
    CASES[function.__name__.replace("_", "-")] = function
    return function


def day(number: int) -> str:
    return f"2025-01-{number:02}T00:00:00Z"


def row(number: int = 1, **values) -> dict:
    return {
        "k": "a",
        "t": day(number),
        "known": day(number),
        "x": 1.5,
        "s": "a",
        "flag": False,
    } | values


def resource(kind: str, name: str, spec: str = "") -> str:
    return (
        f"---\n{{apiVersion: tondo/v1, kind: {kind}, metadata: {{name: {name}}}, spec: "
        f"{{{spec}}}}}\n"
    )


class Lab:
    """Calling it chooses between a mistake and its near miss."""

    def __init__(self, folder: Path, is_wrong: bool = True) -> None:
        self.folder, self.project, self._is_wrong = folder, folder / "p", is_wrong

    def __call__(self, mistake, near_miss):
        return mistake if self._is_wrong else near_miss

    @cached_property
    def store(self):
        return tondo.open(self.folder / "home")

    def write(self, feature="count()", source="", view="", more="", spec="", yaml="") -> Path:
        self.file("p/project.yaml", resource("Project", "p", spec) + yaml)
        self.file(
            "p/definitions.py",
            _DEFINITIONS.format(feature=feature, source=source, view=view, more=more),
        )
        return self.project

    def plan(self, *feature, **parts):
        self.store.plan(self.write(*feature, **parts))

    def apply(self, *feature, **parts):
        self.store.apply(self.write(*feature, **parts))
        return self

    def load(self, *rows, **options):
        self.store.ingest("events", list(rows), **options)
        return self

    def load_text(self, *lines, **options):
        text = "\n".join(["k,t,known,x,s,flag", *lines, ""])
        self.store.ingest("events", self.file("rows.csv", text), **options)

    def join(self, *days, k="a", **options):
        self.store.join([{"k": k, "t": day(n)} for n in days or [9]], "svc", time="t", **options)

    def file(self, name: str, text: str) -> Path:
        (path := self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path
