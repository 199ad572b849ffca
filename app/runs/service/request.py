"""What a training run is asked to do, as it is kept in the run's folder."""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import orjson

from tondo.app.errors import BadInput
from tondo.app.installation.jobs.files import write_whole
from tondo.app.installation.run_lookup import REQUEST_FILE


@dataclass(frozen=True, slots=True)
class Search:
    """What ``tondo tune`` was asked for.

    ``space`` has ranges by parameter, as text; empty, it is that of the model. ``duration`` is in
    µs, ``cost`` in the currency of the settings' prices; None means no limit.
    """

    space: Mapping[str, str] = field(default_factory=dict)
    trials: int = 50
    method: str = "tpe"
    halving: bool = False
    duration: int | None = None
    cost: float | None = None


@dataclass(frozen=True, slots=True)
class RunRequest:
    """A training request; an empty ``run_id`` is replaced by a new one.

    With ``file``, nothing is trained: the file is the model. ``by`` is who asked, by default the
    user of this process. ``first`` is the first step that must run anew. With ``last``, the step to
    stop after, or a ``sample`` of the rows, no version is registered. With ``if_new``, a run that
    would repeat a version makes none. With ``search``, the best settings are found first.
    ``fill`` takes the place of missing values in a ``file`` that cannot read those, and
    ``learned_until`` (UTC µs) is when the newest row happened that it learned from, if known.
    ``positive_class`` and ``classes`` say what the classes of a ``file`` mean, and ``model_output``
    which of its outputs to serve.
    """

    family: str
    settings: Mapping[str, str]
    project: Path | None = None
    promote: bool = False
    run_id: str = ""
    why: str = ""
    file: Path | None = None
    by: str = ""
    first: str = ""
    last: str = ""
    sample: str = ""
    if_new: bool = False
    search: Search | None = None
    fill: str = ""
    learned_until: int | None = None
    positive_class: str = ""
    classes: Sequence[str] = ()
    model_output: str = ""

    def __post_init__(self) -> None:
        if self.promote and self.is_trial:
            raise BadInput(
                "a part of a run, or one on a sample, makes no version to promote",
                "Leave out --promote, or --to and --sample.",
            )
        if self.sample:
            from tondo.training.sampling import sample_share  # which loads pandas

            sample_share(self.sample, 1)

    @property
    def is_trial(self) -> bool:
        """Whether the run registers no version."""
        return bool(self.last or self.sample)

    def spec(self, job: str) -> dict[str, Any]:
        """What is recorded of it with the run, whose Ray job has this name, or none."""
        about = {"model": self.family, "settings": dict(self.settings)}
        return about | {"job": job, "why": self.why}


def job_of(run_id: str) -> str:
    """The id of a run's Ray job."""
    return f"train-{run_id}"


def family_of(run_id: str) -> str:
    """The model family that a run trains."""
    return run_id.rsplit("-", 3)[0]


def new_run_id(family: str) -> str:
    """A readable, unique id for a run."""
    moment = datetime.now(UTC).strftime("%Y%m%d-%H%M%S")
    return f"{family}-{moment}-{secrets.token_hex(4)}"


def keep_request(folder: Path, request: RunRequest) -> None:
    """Writes a request into the folder of its run, for the run's process and for later."""
    folder.mkdir(parents=True, exist_ok=True)
    write_whole(folder / REQUEST_FILE, asdict(request))


def kept_request(folder: Path) -> RunRequest:
    """The request in the folder of a run."""
    data = orjson.loads((folder / REQUEST_FILE).read_bytes())
    paths = {name: data[name] and Path(data[name]) for name in ("project", "file")}
    search = None if data["search"] is None else Search(**data["search"])
    classes = tuple(data.get("classes", ()))
    return RunRequest(**{**data, **paths, "search": search, "classes": classes})
