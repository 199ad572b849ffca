"""Lists, searches, compares, labels and promotes model versions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial
from typing import TYPE_CHECKING, cast

from tondo.app.catalog.model_versions import find_version, overall_test_metrics
from tondo.app.catalog.production import is_draft
from tondo.app.catalog.specs import CHAMPION
from tondo.app.catalog.store import Catalog
from tondo.app.control.client import ControlledGallery, control
from tondo.app.errors import BadInput, DamagedData, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.models.registry.results import (
    AliasAtTime,
    ComparedModelMetric,
    ListedAliasMove,
    ListedModel,
    ModelClass,
    ModelCode,
    ModelDetails,
    ModelExtras,
    ModelLabels,
    ModelLineage,
    ModelMetric,
    ModelPromotion,
    ModelProvenance,
    ModelRecord,
    ModelSearchHit,
    ModelSources,
)
from tondo.app.models.runs import (
    Promotion,
    check_and_wait,
    check_promotable,
    evaluation_findings,
    parse_condition,
    prediction_costs,
    require_passed,
)
from tondo.app.times import format_time, parse_time
from tondo.features.findings.results import with_findings
from tondo.training import gallery as registry
from tondo.training.definition.metric_names import is_built_in, is_rising
from tondo.training.gallery import AliasMove, Gallery, ModelVersion

if TYPE_CHECKING:
    from tondo.training.evaluation_page import Costs
    from tondo.training.package import Package

_TIME_FIELDS = frozenset({"created", "expires"})
_DESCENDING_FIELDS = _TIME_FIELDS | {"version"}


def list_versions(platform: MetadataStores, family: str | None = None) -> list[ListedModel]:
    """Lists model versions by family and number, optionally for one family."""
    with platform.gallery() as gallery:
        families = gallery.families() if family is None else (family,)
        return [row for family_name in families for row in rows(gallery, gallery.list(family_name))]


def model_record(gallery: Gallery, version: ModelVersion) -> ModelRecord:
    """Returns a version's full registry record."""
    return {
        "family": version.family,
        "digest": version.digest,
        "service": version.service,
        "metrics": [cast(ModelMetric, asdict(metric)) for metric in version.metrics],
        "primary_metric": version.primary_metric,
        "lineage": _provenance(version.lineage),
        "framework": version.framework,
        "runtime": version.runtime,
        "inputs": version.inputs,
        "profile": dict(version.profile),
        "owner": version.owner,
        "description": version.description,
        "expires_at": version.expires_at,
        "version": version.version,
        "created_at": version.created_at,
        "evaluation": version.evaluation,
        "labels": dict(version.labels),
        "pruned_at": version.pruned_at,
        **next(rows(gallery, [version])),
    }


def _provenance(lineage: registry.Lineage) -> ModelProvenance:
    return {
        "run_id": lineage.run_id,
        "code_digest": lineage.code_digest,
        "commit": lineage.commit,
        "dirty": lineage.dirty,
        "parameters": dict(lineage.parameters),
        "training_set": lineage.training_set,
        "snapshots": dict(lineage.snapshots),
        "features": dict(lineage.features),
        "parents": list(lineage.parents),
        "environment": dict(lineage.environment),
        "origin": lineage.origin,
    }


def describe(platform: MetadataAndLake, gallery: Gallery, version: ModelVersion) -> ModelDetails:
    """Returns a version's details, including its output type if the package is readable."""
    costs = prediction_costs(version, platform.settings.training)
    extras: ModelExtras = {}
    if remarks := evaluation_findings(platform, version):
        extras["trainingFindings"] = [each.data() for each in remarks]
    if tables := _changed_tables(platform, version):
        extras["changedTables"] = tables
    with suppress(NotFound, DamagedData):
        package = platform.package(version.digest)
        extras["answer"] = package.manifest.answer.data()
        if package.plan.lag:
            from tondo.features.online.reads.skew import SkewCheck

            if skewed := (check := SkewCheck(package.manifest.full_plan)).always_skewed:
                extras["skew"] = {"features": skewed, "reason": check.reason}
        if package.parts:
            extras["parts"] = list(package.parts)
        if package.has_own_code:
            with platform.catalog() as catalog:
                extras["code"] = _describe_code(catalog, version, package)
    return {**model_record(gallery, version), "costs": costs, **extras}


def _changed_tables(platform: OfflineStores, version: ModelVersion) -> list[str]:
    """Returns the input tables that had files ingested after the version was created."""
    # These load Arrow, which the other commands on models do not need.
    from tondo.app.catalog.row_origins import read_origins
    from tondo.features.offline.loading.loaded_files import file_digests

    lineage, tables = version.lineage, set(version.lineage.snapshots)
    if lineage.training_set:
        with suppress(DamagedData):
            origins = read_origins(platform.home.training_sets / lineage.training_set)
            tables |= {origin.table for origin in origins}
    return [
        table
        for table in sorted(tables.intersection(platform.tables()) if tables else ())
        if any(
            snapshot.at > version.created_at and file_digests(snapshot.digest.split())
            for snapshot in platform.lake().history(table).snapshots
        )
    ]


def _describe_code(catalog: Catalog, version: ModelVersion, package: Package) -> ModelCode:
    """Describes a version's custom code, who registered it, and why it was not converted."""
    from tondo.training.package.own_code.archive import read_metadata
    from tondo.training.package.runtimes import FILES

    metadata, provenance = read_metadata(package.path / FILES["python"]), version.lineage
    run = catalog.find("Run", provenance.run_id)
    actor = run.status.detail.get("by") if run else provenance.origin.get("imported_by")
    code: ModelClass = {}
    for name in ("class", "requirements", "why"):
        if metadata.get(name):
            code[name] = metadata[name]
    return {**code, "registeredBy": actor or "unknown"}


def render_evaluation_page(platform: MetadataStores, version: ModelVersion, costs: Costs) -> str:
    """Returns the HTML evaluation report. Raises NotFound if no evaluation is stored."""
    from tondo.training.evaluation_page.rendering import render
    from tondo.training.package.package import read_json

    if not version.evaluation:
        raise NotFound(
            f"{version.name} has no evaluation page: it was created by an earlier release",
            f"See its metrics with tondo models show {version.name}, or train the model again.",
        )
    return render(read_json(platform.artifacts().path(version.evaluation)), version, costs)


def compare_metrics(left: ModelVersion, right: ModelVersion) -> list[ComparedModelMetric]:
    """Returns the metrics of two versions side by side."""
    keys = [(m.name, m.split, m.segment) for version in (left, right) for m in version.metrics]
    rows: list[ComparedModelMetric] = []
    for name, split, segment in dict.fromkeys(keys):
        left_value, right_value = (
            left.metric(name, split, segment),
            right.metric(name, split, segment),
        )
        label = ".".join(part for part in (split, segment, name) if part)
        difference = None if left_value is None or right_value is None else right_value - left_value
        rows.append(
            {"metric": label, "first": left_value, "second": right_value, "difference": difference}
        )
    return rows


def move_alias(
    platform: Platform, reference: str, alias: str, reason: str, who: str, *, force: bool = False
) -> ModelPromotion:
    """Points an alias at a version; sets ``nothingToDo`` if it already points there.

    Unless forced, raises Conflict if the version may not get the alias's callers.
    """
    if force and not reason.strip():
        raise BadInput("a forced promotion needs a reason for the audit log", "Add --reason.")
    with platform.gallery() as gallery, platform.catalog() as catalog:
        version = find_version(gallery, reference)
        if alias == CHAMPION and not force and is_draft(catalog, gallery, version):
            check_promotable(platform, version.service, version.lineage.features.values())
    result: ModelPromotion = {"family": version.family, "alias": alias, "to": version.version}
    measure, connect = partial(check_and_wait, platform), partial(control, platform, who)
    promotion = Promotion(platform, version, alias, measure, connect)
    if promotion.holder() == version.version:
        return {**result, "nothingToDo": True}
    if force:
        return cast(ModelPromotion, registry.to_data(promotion.force(reason)))
    clearance, alias_move = promotion.carry_out(lambda why: reason)
    require_passed(version, clearance, "To promote it anyway, add --force and --reason.")
    if alias_move is None:
        return {**result, "nothingToDo": True}
    result = cast(ModelPromotion, registry.to_data(alias_move) | {"why": clearance.why})
    return with_findings(result, clearance.findings)


def update_labels(
    platform: MetadataAndLake, reference: str, labels: Mapping[str, str | None], who: str
) -> ModelLabels:
    """Updates a version's labels and returns the full set. A value of None removes the label."""
    version = platform.find_version(reference)
    with control(platform, who) as control_service:
        writer = ControlledGallery(platform, control_service)
        version = writer.label(version.family, version.version, labels, actor=whoami())
    return {"version": version.name, "labels": dict(version.labels)}


def alias_history_rows(history: Sequence[AliasMove]) -> list[ListedAliasMove]:
    """Converts a family's alias history to result rows."""
    return [
        {
            "at": format_time(move.at),
            "alias": move.alias,
            "to": move.to,
            "previous": move.previous,
            "actor": move.actor,
            "reason": move.reason,
        }
        for move in history
    ]


def aliases_as_of(history: Sequence[AliasMove], timestamp: int) -> list[AliasAtTime]:
    """Returns the version that each alias pointed to at a timestamp (UTC µs)."""
    names = sorted({move.alias for move in history})
    return [
        {"alias": name, "version": number, "at": format_time(timestamp)}
        for name in names
        if (number := registry.alias_at(history, name, timestamp)) is not None
    ]


def rows(gallery: Gallery, versions: Iterable[ModelVersion]) -> Iterator[ListedModel]:
    """Yields a listing row for each version, with its aliases."""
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
            "createdAt": format_time(version.created_at),
            "labels": dict(version.labels),
            "prunedAt": None if version.pruned_at is None else format_time(version.pruned_at),
        }


def search(
    platform: MetadataStores,
    conditions: Iterable[str] = (),
    sort: str = "",
    limit: int | None = None,
    after: str = "",
) -> list[ModelSearchHit]:
    """Returns the versions that match all conditions, such as ``auc>0.7``.

    Results are newest first, or best first by the metric ``sort``. ``after`` is the last
    ``FAMILY:VERSION`` of the previous page.
    """
    sort_key, cursor = sort or "created", None
    if after:
        family, number = registry.read_reference(after)
        if not isinstance(number, int):
            hint = "Pass the last version of the previous page, as FAMILY:VERSION."
            raise BadInput(f"{after!r} is not a valid page cursor", hint)
        cursor = family, number
    parsed_conditions = map(parse_condition, conditions)
    query = registry.Search(
        tuple(
            registry.Condition(
                field_name, operator, parse_time(operand) if field_name in _TIME_FIELDS else operand
            )
            for field_name, operator, operand in parsed_conditions
        ),
        sort_key,
        descending=is_rising(sort_key) or sort_key in _DESCENDING_FIELDS,
        limit=limit,
        after=cursor,
    )
    with platform.gallery() as gallery:
        if not query.descending and not is_built_in(sort_key):
            # It may be a metric of the models' own, whose direction their versions record.
            examples = gallery.search(replace(query, limit=1, after=None))
            is_rising_metric = any(each.is_higher_better(sort_key) for each in examples)
            query = replace(query, descending=is_rising_metric)
        versions = gallery.search(query)
        return [
            {
                **row,
                "metrics": overall_test_metrics(operand),
                "parameters": dict(operand.lineage.parameters),
            }
            for row, operand in zip(rows(gallery, versions), versions, strict=True)
        ]


def version_lineage(gallery: Gallery, version: ModelVersion) -> ModelLineage:
    """Returns a version's inputs and the versions derived from it."""
    sources: ModelSources = {**_provenance(version.lineage), "parents": version.parent_names}
    children = gallery.search(registry.having("parent", version.name))
    names = [child.name for child in reversed(children)]
    return {"version": version.name, "madeFrom": sources, "parentOf": names}
