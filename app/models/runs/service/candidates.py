"""Reads the rows of a model that has candidates: its queries, and then their pairs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.catalog.specs import CHAMPION
from tondo.app.errors import BadInput, NotFound, TondoError, Unavailable
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.runs.service.parents import find_sibling_family
from tondo.app.models.runs.service.rows import RowSource, create_pinned_join
from tondo.app.projects.user_code import store_plan_functions
from tondo.features.definitions.plan import ServicePlan
from tondo.features.derived.side_tables import locate_plan
from tondo.features.offline.joining.snapshots import pin_snapshots, resolve_snapshots
from tondo.features.offline.training_set import staging_folder
from tondo.training.candidates.queries import (
    after_towers,
    distinct_queries,
    query_inputs,
    query_model,
)
from tondo.training.candidates.relevance import relevant_pairs
from tondo.training.candidates.resolution import resolve_candidates, with_towers
from tondo.training.candidates.retriever import Retriever
from tondo.training.candidates.rivals import champion_ranks, popular_ranks
from tondo.training.candidates.run_candidates import RunCandidates
from tondo.training.candidates.training_pairs import LabeledQueries, training_pairs
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import split_rows
from tondo.training.gallery import ModelVersion, check_not_pruned
from tondo.training.gates.learned_rows import load_seen_rows
from tondo.training.package import Package
from tondo.training.progress import Progress
from tondo.training.rows.groups import RETRIEVED
from tondo.training.rows.label_gaps import split_with_gaps
from tondo.training.rows.labeled_spine import LabeledSpine, with_applied_sources
from tondo.training.rows.spine import LABEL, spine_table
from tondo.training.scoring.paired import count_distinct


def load_recommender(
    platform: MetadataStores, model: CanvasModel, service: ServicePlan, file: Path, towers: str = ""
) -> RunCandidates:
    """Resolves a model's candidates, with the version ``towers`` or else the one that it names."""
    assert model.candidates is not None
    plan = resolve_candidates(model.candidates, service)
    if not (model.candidates.nearest and model.candidates.nearest.model):
        return RunCandidates(plan)
    version = _find_towers(platform, model, file, towers or model.candidates.nearest.model)
    check_not_pruned(version)
    package = platform.package(version.digest)
    plan = with_towers(plan, version.name, package)
    if (until := load_seen_rows(version, platform.home.training_sets).until) is None:
        raise BadInput(
            f"{version.name} was not split by time, so it may know the ranker's outcomes",
            "Train it with a TimeSplit that ends before the ranker's rows.",
        )
    return RunCandidates(plan, package.path, until)


def _find_towers(
    platform: MetadataStores, model: CanvasModel, file: Path, name: str
) -> ModelVersion:
    family, _, number = name.replace("@", ":").partition(":")
    if (stored_name := find_sibling_family(platform, model, file, family)) is None:
        raise NotFound(
            f"Nearest: model {family!r} not found in the project of {model.family}",
            "Train the towers in the same project.",
        )
    with platform.gallery() as gallery:
        return gallery.get(stored_name, int(number) if number.isdecimal() else number or CHAMPION)


def read_pairs(
    source: RowSource, champion: Package | None, as_of: int | None
) -> tuple[CanvasModel, LabeledSpine, RunCandidates]:
    """Returns the model with fixed periods, the pairs to join, and their rivals' ranks."""
    platform, lake = source.platform, source.platform.lake()
    service = source.resolve_service()
    recommender = load_recommender(platform, source.model, service, source.file)
    store_plan_functions(platform, [service])
    model, spine = _read_queries(source, recommender, champion, as_of)
    snapshots = {**resolve_snapshots(locate_plan(lake, service), lake), **spine.snapshots}
    source.report(Progress("find candidates"))
    with pin_snapshots(lake, snapshots), staging_folder(platform.home.training_sets) as scratch:
        join, now = source.create_join(), platform.clock.now()
        applied = with_applied_sources(model, platform.library().sources())
        rows = spine.rows.drop_columns(LABEL)
        relevant, warnings = relevant_pairs(applied, rows, lake, join, snapshots, now, scratch)
        queries = LabeledQueries(model, rows, relevant)
        join_rows = create_pinned_join(lake, join, model, snapshots, scratch)
        retriever = Retriever(
            recommender.plan, recommender.towers, lake, join_rows, model.spine.time, snapshots
        )
        pairs = training_pairs(queries, retriever)
        popular = popular_ranks(queries, retriever, _list_length(model, pairs))
        recommender = replace(recommender, popular_ranks=popular)
        if champion is not None:
            recommender = _with_champion(recommender, queries, retriever, champion)
    codes = {each.code for each in spine.remarks}  # the queries' label has the same window
    remarks = (*spine.remarks, *(each for each in warnings if each.code not in codes))
    return model, replace(spine, rows=pairs, snapshots=snapshots, remarks=remarks), recommender


def _read_queries(
    source: RowSource, recommender: RunCandidates, champion: Package | None, as_of: int | None
) -> tuple[CanvasModel, LabeledSpine]:
    model, plan, plans = source.model, recommender.plan, source.resolve_plans()
    services = [plan.plan, *plans.values(), *filter(None, [source.resolve_segment_plan(plans)])]
    inputs = [query_inputs(each, plan.filled_columns) for each in services]
    if champion and (theirs := champion.manifest.candidates) and model.spine.every is None:
        extra = query_inputs(theirs.plan, theirs.filled_columns)
        names = {*spine_table(model, source.platform.lake()).names()}
        inputs += [extra] if {*extra.key_columns, *extra.request_columns} <= names else []
    reader = replace(source, model=query_model(model))
    spine = distinct_queries(model, reader.read_labeled_rows(inputs, as_of))
    fixed, spine = split_with_gaps(reader.model, spine)
    model = replace(model, split=fixed.split)
    if recommender.learned_until is not None:
        spine = after_towers(model, spine, plan, recommender.learned_until)
    return model, spine


def _list_length(model: CanvasModel, pairs: pa.Table) -> int:
    """Returns the mean number of test candidates, since NDCG grows with the length of a list."""
    test = split_rows(model, pairs)["test"]
    mean: int = pc.sum(test[RETRIEVED]).as_py() // count_distinct(test, model.group_columns)
    return max(mean, *(int(name.rpartition("_")[2]) for name in model.top_k_metrics))


def _with_champion(
    recommender: RunCandidates, queries: LabeledQueries, retriever: Retriever, champion: Package
) -> RunCandidates:
    if (plan := champion.manifest.candidates) is None:
        return recommender  # a plain ranker scores the new version's candidates
    if plan.item != recommender.plan.item:
        return replace(recommender, champion_problem=f"it recommends {plan.item}")
    try:
        retriever = replace(retriever, plan=plan, towers=champion.towers)
        ranks = champion_ranks(queries, retriever, champion.held_out())
    except Unavailable:  # an outage must not decide the gate
        raise
    except TondoError as error:
        return replace(recommender, champion_problem=error.what)
    return replace(recommender, champion_ranks=ranks)
