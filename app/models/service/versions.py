"""Views of the model registry: versions with their aliases and origin, searches, comparisons."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

import orjson

from tondo.app.catalog.model_versions import find_version, main_metrics
from tondo.app.catalog.production import held
from tondo.app.catalog.run_status import is_open
from tondo.app.catalog.specs import CHAMPION
from tondo.app.control.client import control
from tondo.app.control.warnings.replacement import replacement_warning
from tondo.app.errors import BadInput, Conflict, DamagedData, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.runs.service.costs import prediction_costs
from tondo.app.runs.service.run_search import read_condition
from tondo.app.times import read_moment, written
from tondo.training import gallery as registry
from tondo.training.gallery import AliasMove, Gallery, ModelVersion
from tondo.training.metrics import RISING

if TYPE_CHECKING:
    from tondo.training.evaluation_page import Costs
    from tondo.training.package import Package

Data = dict[str, Any]
_TIMES = frozenset({"created", "expires"})
_NEWEST_FIRST = _TIMES | {"version"}


def versions(platform: Platform, family: str | None = None) -> list[Data]:
    """Every version, or those of a family, by family and number."""
    with platform.gallery() as gallery:
        families = gallery.families() if family is None else (family,)
        return [row for each in families for row in rows(gallery, gallery.list(each))]


def on_record(gallery: Gallery, version: ModelVersion) -> Data:
    """Everything that the registry knows about a version."""
    return {**registry.to_data(version), **next(rows(gallery, [version]))}


def describe(platform: Platform, gallery: Gallery, version: ModelVersion) -> Data:
    """Everything about a version, with what it answers if its package is there and whole."""
    from tondo.training.package import load_package

    data = on_record(gallery, version)
    data["costs"] = prediction_costs(version, platform.settings.training)
    data |= (
        {"trainingRemarks": remarks} if (remarks := _training_remarks(platform, version)) else {}
    )
    data |= {"changedTables": tables} if (tables := _changed_tables(platform, version)) else {}
    with suppress(NotFound, DamagedData):
        package = load_package(platform.artifacts().path(version.digest), version.digest)
        data["answer"] = package.manifest.answer.data()
        data |= {"parts": list(package.parts)} if package.parts else {}
        data |= {"code": _code_of(platform, version, package)} if package.has_own_code else {}
    return data


def _training_remarks(platform: Platform, version: ModelVersion) -> list[str]:
    """The warnings on a version's evaluation page, such as a suspected leak."""
    if version.evaluation:
        with suppress(NotFound, DamagedData, OSError, ValueError):
            numbers = orjson.loads(platform.artifacts().path(version.evaluation).read_bytes())
            return list(numbers.get("remarks", ()))
    return []


def _changed_tables(platform: Platform, version: ModelVersion) -> list[str]:
    """The tables of a version's training set into which files were loaded since it was made."""
    # These load Arrow, which the other commands on models do not need.
    from tondo.app.data.service.origins import origins_in
    from tondo.features.offline.loaded_files import file_digests

    lineage, tables = version.lineage, set(version.lineage.snapshots)
    if lineage.training_set:
        with suppress(DamagedData):
            origins = origins_in(platform.home.training_sets / lineage.training_set)
            tables |= {origin.table for origin in origins}
    return [
        table
        for table in sorted(tables.intersection(platform.tables()) if tables else ())
        if any(
            snapshot.at > version.created_at and file_digests(snapshot.digest.split())
            for snapshot in platform.lake().history(table).snapshots
        )
    ]


def _code_of(platform: Platform, version: ModelVersion, package: Package) -> Data:
    """What runs for a version with code of its own, who registered it, and why it is no data."""
    from tondo.training.package.own_code.archive import read_about
    from tondo.training.package.runtimes import FILES

    about, line = read_about(package.path / FILES["python"]), version.lineage
    with platform.catalog() as catalog:
        run = catalog.find("Run", line.run_id)
    by = run.status.detail.get("by") if run else line.origin.get("imported_by")
    named = {name: about[name] for name in ("class", "requirements", "why") if about.get(name)}
    return {**named, "registeredBy": by or "unknown"}


def page_of(platform: Platform, version: ModelVersion, out: Path, costs: Costs) -> Path:
    """Writes the evaluation page to ``out``. Raises NotFound for a version that has none."""
    from tondo.training.evaluation_page import write_page

    if not version.evaluation:
        raise NotFound(
            f"{version.name} has no evaluation page: an earlier release made it",
            f"See its metrics with tondo models show {version.name}, or train the model again.",
        )
    return write_page(out, platform.artifacts().path(version.evaluation), version, costs)


def compare(left: ModelVersion, right: ModelVersion) -> list[Data]:
    """The metrics of two versions side by side."""
    keys = [(m.name, m.split, m.segment) for version in (left, right) for m in version.metrics]
    rows = []
    for name, split, segment in dict.fromkeys(keys):
        a, b = left.metric(name, split, segment), right.metric(name, split, segment)
        label = ".".join(part for part in (split, segment, name) if part)
        difference = None if a is None or b is None else b - a
        rows.append({"metric": label, "first": a, "second": b, "difference": difference})
    return rows


def move_alias(
    platform: Platform, reference: str, alias: str, reason: str, who: str, *, force: bool = False
) -> Data:
    """Points an alias at a version; ``nothingToDo`` if it does so already.

    Raises Conflict for a champion that its gates held, or whose training has not ended, unless it
    is forced for a reason. ``remarks`` warn of a new champion that was never compared with the old.
    """
    if force and not reason:
        raise BadInput("a forced promotion needs a reason, for the record", "Add --reason.")
    with platform.gallery() as gallery:
        version = find_version(gallery, reference)
        current = registry.aliases_of(gallery.history(version.family)).get(alias)
        is_judged = alias == CHAMPION and not force and current != version.version
        why, remark = "", ""
        if alias == CHAMPION and current is not None:
            remark = replacement_warning(version, gallery.get(version.family, current))
        if is_judged:
            with platform.catalog() as catalog:
                if is_open(catalog, version):
                    what = f"the training of {version.name} has not ended"
                    hint = "Wait for its end, or add --force and --reason."
                    raise Conflict(f"{what}, and its gates decide at the end", hint)
                why = held(catalog, gallery, version)
    move = {"family": version.family, "alias": alias, "to": version.version}
    if current == version.version:
        return {**move, "nothingToDo": True}
    if why:
        raise Conflict(
            f"{version.name} was held by its gates: {why}",
            "To promote it anyway, add --force and --reason.",
        )
    about = {"expect": current, "actor": whoami(), "reason": reason}
    with control(platform, who) as commands:
        alias_move: Data = commands.ask("move_alias", {**move, **about})
    return {**alias_move, "remarks": [remark]} if remark else alias_move


def label(platform: Platform, reference: str, labels: Mapping[str, str | None], who: str) -> Data:
    """Sets labels of a version, or removes those that are None; returns all that it has now."""
    with platform.gallery() as gallery:
        version = find_version(gallery, reference)
    with control(platform, who) as commands:
        about = {"family": version.family, "version": version.version, "labels": dict(labels)}
        data: Data = commands.ask("label_version", {**about, "actor": whoami()})
    return {"version": version.name, "labels": data["labels"]}


def moves(history: Sequence[AliasMove]) -> list[Data]:
    """Every move of a family's aliases."""
    names = ("alias", "to", "previous", "actor", "reason")
    return [{"at": written(m.at), **{name: getattr(m, name) for name in names}} for m in history]


def aliases_then(history: Sequence[AliasMove], moment: int) -> list[Data]:
    """The version of each alias at a time, in UTC µs."""
    names = sorted({move.alias for move in history})
    then = [{"alias": name, "version": registry.alias_at(history, name, moment)} for name in names]
    return [{**row, "at": written(moment)} for row in then if row["version"] is not None]


def rows(gallery: Gallery, versions: Iterable[ModelVersion]) -> Iterator[Data]:
    """The versions as listings show them, with their aliases."""
    aliases_by_family: dict[str, dict[str, int]] = {}
    for version in versions:
        if version.family not in aliases_by_family:
            aliases_by_family[version.family] = registry.aliases_of(gallery.history(version.family))
        aliases = aliases_by_family[version.family].items()
        yield {
            "family": version.family,
            "version": version.version,
            "aliases": [alias for alias, number in aliases if number == version.version],
            "primaryMetric": version.primary_metric,
            "primary": version.primary,
            "framework": version.framework,
            "digest": version.digest,
            "owner": version.owner,
            "createdAt": written(version.created_at),
            "labels": dict(version.labels),
            "prunedAt": None if version.pruned_at is None else written(version.pruned_at),
        }


def search(
    platform: Platform,
    conditions: Iterable[str] = (),
    sort: str = "",
    limit: int | None = None,
    after: str = "",
) -> list[Data]:
    """The versions for which every condition holds, such as ``auc>0.7`` or ``table=lake.flights``.

    The newest come first, or the best by the metric ``sort``. ``after`` is the last version of the
    page before, as ``FAMILY:VERSION``.
    """
    by, last = sort or "created", None
    if after:
        family, number = registry.read_reference(after)
        if not isinstance(number, int):
            hint = "Write its last version: FAMILY:VERSION."
            raise BadInput(f"{after!r} does not end a page", hint)
        last = family, number
    parts = map(read_condition, conditions)
    query = registry.Search(
        tuple(
            registry.Condition(n, sign, read_moment(v) if n in _TIMES else v)
            for n, sign, v in parts
        ),
        by,
        descending=by in RISING | _NEWEST_FIRST,
        limit=limit,
        after=last,
    )
    with platform.gallery() as gallery:
        versions = gallery.search(query)
        return [
            {**row, "metrics": main_metrics(v), "parameters": dict(v.lineage.parameters)}
            for row, v in zip(rows(gallery, versions), versions, strict=True)
        ]


def lineage(gallery: Gallery, version: ModelVersion) -> Data:
    """What a version was made from, and the versions that were made from it."""
    made_from = asdict(version.lineage)
    made_from["parents"] = [f"{version.family}:{number}" for number in version.lineage.parents]
    children = gallery.search(registry.having("parent", version.name))
    names = [child.name for child in reversed(children)]
    return {"version": version.name, "madeFrom": made_from, "parentOf": names}
