"""Loads definitions, models and resources from project directories and files.

A project's Python code runs only in the client or in a dedicated job. Servers receive serialized
resources.
"""

from __future__ import annotations

import builtins
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any

from tondo.app.catalog.resources import Resource, make, read_yaml, resource_from_definition
from tondo.app.errors import BadInput, DefinitionError, NotFound
from tondo.app.projects.apply.service.loading import dropped, model_checks, unapplied
from tondo.app.projects.apply.service.loading.execution import locate_errors, run_file
from tondo.app.projects.apply.service.loading.field_warnings import field_warnings
from tondo.app.projects.apply.service.loading.label_sources import label_source_columns
from tondo.app.projects.apply.service.loading.model_names import check_model_names
from tondo.app.projects.apply.service.loading.source_lines import (
    YAML_SUFFIXES,
    locate_definition_errors,
    resource_locations,
)
from tondo.app.projects.apply.service.loading.stale_modules import stale_module_warnings
from tondo.app.projects.apply.service.loading.step_code import with_step_code
from tondo.app.projects.apply.service.loading.unapplied import (
    BIND_DEFINITION_HINT,
    MODEL_FAMILY_KIND,
    MOVE_MODEL_HINT,
    UnappliedResource,
)
from tondo.features.definitions.creations import Creation
from tondo.features.definitions.library import Library
from tondo.features.definitions.mistakes.lost_units import lost_unit_warnings
from tondo.features.definitions.mistakes.units import bare_number_warnings
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import Definition, FeatureView
from tondo.features.durations import Duration
from tondo.features.findings import Finding
from tondo.features.system.project_folders import (
    DEFINITIONS_FILE,
    PROJECT_FILE,
    PROJECT_FILES,
    find_import_roots,
    model_files,
)
from tondo.features.values.naming import did_you_mean
from tondo.features.values.yaml_text import yaml_source
from tondo.training.checkout import Checkout, read_checkout

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel


@dataclass(frozen=True, slots=True)
class LoadedPath:
    """The resources loaded from a path. ``whole`` is True if they form a complete project.

    ``others`` lists definitions seen in the files but not loaded; another path may supply them.
    """

    project: str
    resources: tuple[Resource, ...]
    whole: bool
    others: tuple[UnappliedResource, ...] = ()
    warnings: tuple[Finding, ...] = ()
    models: tuple[CanvasModel, ...] = ()


def load_paths(
    paths: Sequence[Path], previous_views: Sequence[FeatureView] = ()
) -> tuple[list[Resource], list[str], list[Finding]]:
    """Loads paths and returns their resources, the fully loaded projects, and warnings.

    Every check that needs the files belongs here, because a remote platform gets only data.
    Raises the errors of ``load_path``, and BadInput if the files define nothing to apply.
    """
    loaded_paths = [load_path(path, previous_views) for path in paths]
    resources = deduplicate_resources(
        each for loaded_path in loaded_paths for each in loaded_path.resources
    )
    candidates = (each for loaded_path in loaded_paths for each in loaded_path.others)
    warnings = unapplied.format_warnings(candidates, {each.address for each in resources})
    empty_paths = [
        str(path)
        for path, loaded_path in zip(paths, loaded_paths, strict=True)
        if not loaded_path.resources
    ]
    if paths and not resources:
        raise BadInput(
            f"found no definition, model or resource to apply in {', '.join(empty_paths)}",
            " ".join(map(str, warnings))
            or "Pass the project's directory. Applying a directory also deletes removed resources.",
        )
    warnings += [
        Finding(
            "not-applied", f"{path} has no definition, model or resource to apply", subject=path
        )
        for path in empty_paths
    ]
    if not paths:
        warnings.append(
            Finding(
                "not-applied",
                "no path was given, so nothing is applied",
                "Pass the project's directory.",
            )
        )
    warnings += [line for loaded_path in loaded_paths for line in loaded_path.warnings]
    models = [model for loaded_path in loaded_paths for model in loaded_path.models]
    warnings += field_warnings(resources)
    warnings += model_checks.model_warnings(models, resources)
    warnings += check_model_names(models, resources)
    for schedule in (r for r in resources if r.kind == "Schedule" and r.spec["settings"]):
        warnings += model_checks.check_schedule(schedule, _scheduled_model(schedule, models))
    return resources, [each.project for each in loaded_paths if each.whole], warnings


def _scheduled_model(
    schedule: Resource, loaded_models: Sequence[CanvasModel]
) -> CanvasModel | None:
    """Finds a schedule's model among the loaded models or in its project, or returns None."""
    family = schedule.spec["family"]
    for model in loaded_models:
        if model.family == family:
            return model
    try:
        return load_model(find_model(family, find_import_roots(Path(schedule.origin))))
    except NotFound, DefinitionError:  # an error in another file must not block this one
        return None


def load_path(path: Path, previous_views: Sequence[FeatureView] = ()) -> LoadedPath:
    """Loads the resources from a project directory, Python file or YAML file.

    ``previous_views`` lists previous view versions, which feature services may pin.
    Raises NotFound, BadInput or DefinitionError with the file and line.
    """
    if path.is_dir():
        return _load_directory(path.resolve(), previous_views)
    if not path.exists():
        raise NotFound(f"{path} does not exist", "Pass a project directory or file.")
    if path.suffix.lower() == ".py":
        return _load_python(path.resolve(), previous_views)
    if path.suffix.lower() in YAML_SUFFIXES:
        return _load_file(path.resolve(), _read_yaml(path.resolve()))
    raise BadInput(
        f"{path} is not a Python or YAML file", "Pass a directory, or a .py or .yaml file."
    )


def load_library(
    path: Path, previous_views: Sequence[FeatureView] = (), *, may_be_stored: bool = False
) -> Library:
    """Loads definitions from a project directory or Python file without applying them.

    ``previous_views`` lists previous view versions, which feature services may pin.
    """
    file = _find_file(path, DEFINITIONS_FILE) if path.is_dir() else path
    if file is None or not file.exists():
        raise NotFound(f"{path} has no {DEFINITIONS_FILE}", "Pass a project directory.")
    module = run_file(file.resolve(), may_be_stored=may_be_stored)
    return _build_library(file.resolve(), module, previous_views)


def load_model(path: Path, *, may_be_stored: bool = True) -> CanvasModel:
    """Executes a model file and returns its ``MODEL`` variable; see ``run_file``."""
    from tondo.features.user_code.capture.resources import ignore_missing_files

    # The file may import definitions whose data files are not in this upload or commit. Training
    # joins the applied definitions, which have their files in the store.
    with ignore_missing_files():
        return _extract_model(run_file(path.resolve(), may_be_stored=may_be_stored), path)


def _extract_model(module: ModuleType, path: Path) -> CanvasModel:
    from tondo.training.canvas import CanvasModel

    model = getattr(module, "MODEL", None)
    if not isinstance(model, CanvasModel):
        raise DefinitionError(f"{path} does not define MODEL", "Add MODEL = CanvasModel(…).")
    return model


def find_model(family: str, directories: Iterable[Path]) -> Path:
    """Returns a model family's file from the first project directory that defines it.

    A folder named after the family is tried first, so errors in other models rarely matter.
    """
    families, name = [], family.rpartition(".")[2]
    for directory in directories:
        for file in sorted(model_files(directory), key=lambda file: file.parent.name != name):
            file_family = load_model(file).family
            if file_family == family:
                return file
            families.append(file_family)
    raise NotFound(f"model {family!r} not found", did_you_mean(family, families, "models"))


def _load_directory(directory: Path, previous_views: Sequence[FeatureView]) -> LoadedPath:
    files = sorted(path for path in directory.iterdir() if path.suffix.lower() in YAML_SUFFIXES)
    resources = [resource for file in files for resource in _read_yaml(file)]
    modules: dict[Path, ModuleType] = {}
    creations: list[Creation] = []
    definitions: Sequence[Definition] = ()
    if main_file := _find_file(directory, DEFINITIONS_FILE):
        modules[main_file] = run_file(main_file, creations)
        definitions = _build_library(main_file, modules[main_file], previous_views).definitions()
        resources += [resource_from_definition(each, str(main_file)) for each in definitions]
    checkout = cache(read_checkout)
    for file in model_files(directory):
        # Each model runs the modules that it imports again, which creates nothing new.
        known_files, new_creations = {each.file for each in creations}, list[Creation]()
        modules[file] = run_file(file, new_creations)
        creations += [each for each in new_creations if each.file not in known_files]
        resources.append(_family_resource(file, modules[file], checkout))
    if not resources:
        raise NotFound(
            f"{directory} is not a project", f"Add a {DEFINITIONS_FILE} or a {PROJECT_FILE}."
        )
    name = _project_name(resources, directory)
    if not any(r.kind == "Project" for r in resources):
        resources.append(make("Project", name, {}))
    project_resources = [
        replace(r, project=name, origin=str(directory) if r.kind == "Project" else r.origin)
        for r in resources
    ]
    creations = [each for each in creations if dropped.is_in_project(each, directory)]
    candidates = [
        *dropped.unapplied_candidates(creations, main_file),
        *unapplied.scan_directory(directory, modules),
    ]
    for file, module in modules.items():
        if file.parent == directory:
            candidates += _nested_definitions(file, module)
        candidates += _other_models(file, module)
    warnings = _code_warnings(modules, creations, definitions)
    models = tuple(_extract_model(modules[file], file) for file in model_files(directory))
    return LoadedPath(
        name,
        tuple(deduplicate_resources(project_resources)),
        True,
        _deduplicate(candidates),
        warnings,
        models,
    )


def _load_python(file: Path, previous_views: Sequence[FeatureView]) -> LoadedPath:
    creations: list[Creation] = []
    module = run_file(file, creations)
    if file.name.lower() == DEFINITIONS_FILE:
        creations = [each for each in creations if dropped.is_in_project(each, file.parent)]
    else:
        creations = [each for each in creations if each.file == file]
    definitions = _build_library(file, module, previous_views).definitions()
    resources = [resource_from_definition(each, str(file)) for each in definitions]
    models: tuple[CanvasModel, ...] = ()
    if len(file.parents) > 2 and file in model_files(file.parents[2]):
        resources.append(_family_resource(file, module, read_checkout))
        models = (_extract_model(module, file),)
    candidates = [
        *dropped.unapplied_candidates(creations, file),
        *unapplied.scan_file(file),
        *_nested_definitions(file, module),
        *_other_models(file, module),
    ]
    warnings = _code_warnings({file: module}, creations, definitions)
    loaded_path = _load_file(file, resources)
    return replace(loaded_path, others=_deduplicate(candidates), warnings=warnings, models=models)


def _code_warnings(
    modules: Mapping[Path, ModuleType],
    creations: Sequence[Creation],
    definitions: Sequence[Definition],
) -> tuple[Finding, ...]:
    """Returns warnings about overwritten definitions, ineffective code and missing units."""
    warnings = list(dropped.override_warnings(creations, definitions))
    for file, module in modules.items():
        warnings += [
            *unapplied.ineffective_code_warnings(file),
            *dropped.unused_generator_warnings(file, module),
        ]
        warnings += unapplied.unused_variant_warnings(file, vars(module))
        warnings += lost_unit_warnings(file, unapplied.syntax_tree(file), vars(module))
    files = {*modules, *(creation.file for creation in creations)}
    warnings += stale_module_warnings(set().union(*map(unapplied.imported_packages, files)))
    for definition in (each.definition for each in creations):
        if (lines := [*bare_number_warnings(definition)]) and any(
            to_data(each) == to_data(definition)
            for each in definitions
            if each.name == definition.name
        ):
            warnings += [line for line in lines if line not in warnings]
    return tuple(warnings)


def _deduplicate(candidates: Iterable[UnappliedResource]) -> tuple[UnappliedResource, ...]:
    """Removes duplicate entries, keeping the first occurrence."""
    entries_by_key: dict[tuple[str, object], UnappliedResource] = {}
    for entry in candidates:
        entries_by_key.setdefault((entry.kind, entry.name or entry.file), entry)
    return tuple(entries_by_key.values())


def _nested_definitions(file: Path, module: ModuleType) -> Iterator[UnappliedResource]:
    """Yields all definitions reachable from a module, including those with computed names."""
    for value in _walk_values(vars(module).values(), set(), in_modules=True):
        if isinstance(value, Definition):
            yield UnappliedResource(file, 0, type(value).__name__, value.name, BIND_DEFINITION_HINT)


def _other_models(file: Path, module: ModuleType) -> Iterator[UnappliedResource]:
    canvas = sys.modules.get("tondo.training.canvas")  # no model can exist unless it is imported
    for value in _walk_values(vars(module).values(), set(), in_modules=False) if canvas else ():
        if canvas and isinstance(value, canvas.CanvasModel):
            yield UnappliedResource(file, 0, MODEL_FAMILY_KIND, value.family, MOVE_MODEL_HINT)


def _walk_values(values: Collection[Any], seen_ids: set[int], *, in_modules: bool) -> Iterator[Any]:
    """Yields values, recursing into containers and, optionally, the project's modules."""
    for value in list(values):
        children = value.values() if isinstance(value, dict) else value
        if isinstance(value, ModuleType):
            # Only the project's own modules are removed from sys.modules after loading.
            is_project_module = in_modules and sys.modules.get(value.__name__) is not value
            children = vars(value).values() if is_project_module else ()
        elif not isinstance(value, dict | list | tuple | set | frozenset):
            yield value
            continue
        if id(value) not in seen_ids and value is not vars(builtins):
            seen_ids.add(id(value))
            yield from _walk_values(children, seen_ids, in_modules=in_modules)


def _load_file(file: Path, resources: Sequence[Resource]) -> LoadedPath:
    files = (_find_file(folder, *PROJECT_FILES) for folder in file.parents)
    project_file = next(filter(None, files), None)
    name = _project_name(_read_yaml(project_file), project_file.parent) if project_file else ""
    project_resources = [
        replace(resource, project=resource.project or name) for resource in resources
    ]
    return LoadedPath(name, tuple(deduplicate_resources(project_resources)), whole=False)


def _find_file(directory: Path, *names: str) -> Path | None:
    """Returns the first of ``names`` that exists in the directory, ignoring case."""
    try:
        files = {path.name.lower(): path for path in directory.iterdir()}
    except OSError:
        return None  # users may have no access to a folder above the project
    return next((files[name] for name in names if name in files), None)


def _project_name(resources: Iterable[Resource], directory: Path) -> str:
    projects = [r for r in resources if r.kind == "Project"]
    if len(projects) > 1:
        locations = dict.fromkeys(
            location for project in projects for location in resource_locations(project)
        )
        raise BadInput(
            f"{directory} defines {len(projects)} projects: in {' and in '.join(locations)}",
            "Define only one Project resource.",
        )
    return projects[0].name if projects else directory.name


def _read_yaml(file: Path) -> list[Resource]:
    try:
        text = yaml_source(file)
    except UnicodeDecodeError as error:
        raise BadInput(f"{file} is not UTF-8: {error.reason}", "Save it as UTF-8.") from None
    return [*map(with_step_code, read_yaml(text, str(file)))]


def _build_library(
    file: Path, module: ModuleType, previous_views: Sequence[FeatureView]
) -> Library:
    """Builds and validates a library from a module's definitions. Errors include the line."""
    library = Library()
    library.remember(*previous_views)
    for definition in _module_definitions(module):
        with locate_definition_errors(file, definition):
            library.add(definition)
    library.check(partial(locate_definition_errors, file))
    return library


def check_against_tables(
    resources: Iterable[Resource],
    fill: Callable[[Library], Library],
    validate: Callable[[Source], None],
) -> None:
    """Raises an error, with file and line, for definitions that do not match existing tables.

    ``fill`` fills in missing source schemas from their tables; ``validate`` raises an error if the
    schema of a source does not match its table.
    """
    for resource in resources:
        definition = resource.definition
        if isinstance(definition, Source) and (definition.schema is not None or definition.at):
            with locate_definition_errors(Path(resource.origin), definition):
                validate(definition)
        if isinstance(definition, FeatureView) and definition.source.schema is None:
            library = Library()
            library.add(definition)
            with locate_definition_errors(Path(resource.origin), definition):
                fill(library)


def _module_definitions(module: ModuleType) -> list[Any]:
    """Collects definitions from a module's globals, including flat lists, tuples and dicts."""
    definitions: dict[int, Any] = {}
    for value in vars(module).values():
        items = value.values() if isinstance(value, dict) else value
        items = items if isinstance(value, dict | list | tuple) else (value,)
        definitions |= {id(each): each for each in items if isinstance(each, Definition)}
    return [*definitions.values()]


def _family_resource(
    file: Path, module: ModuleType, get_checkout: Callable[[Path], Checkout]
) -> Resource:
    model = _extract_model(module, file)
    with locate_errors(file):
        family = family_resource(model, str(file))
    return with_model_code(family, model, file, get_checkout)


def with_model_code(
    family: Resource, model: CanvasModel, file: Path, get_checkout: Callable[[Path], Checkout]
) -> Resource:
    """Adds a model's definition and code to its family. The code is kept for a later apply."""
    from tondo.app.projects.apply.service.loading.model_code import capture_model
    from tondo.features.user_code.locations import remember_bundle

    code = capture_model(model, file)
    remember_bundle(bundle := code.bundle())
    code.check_copy()
    checkout = get_checkout(code.project)
    dirty = checkout.is_dirty(code.files)
    reference = {"digest": bundle.digest, "commit": checkout.commit, "dirty": dirty}
    return replace(family, spec={**family.spec, "definition": code.definition, "code": reference})


def family_resource(model: CanvasModel, origin: str = "") -> Resource:
    """Checks a model's parameters, and returns its ModelFamily."""
    from tondo.training.definition.parameters import check_parameters

    check_parameters(model)
    spec: dict[str, object] = {
        "service": model.service,
        "metric": str(model.metric),
        "owner": model.owner,
        "label_delay": Duration(model.spine.delay),
    }
    if model.answers_several or model.answer_kind == "text":
        spec["answer"] = model.answer_kind
    spec["label_sources"] = label_source_columns(model)
    metadata = {"owner": model.owner, "description": model.description, "origin": origin}
    return make("ModelFamily", model.family, spec, **metadata)


def deduplicate_resources(resources: Iterable[Resource]) -> list[Resource]:
    """Deduplicates resources. Raises BadInput if different resources share an address."""
    resources_by_address: dict[str, Resource] = {}
    for resource in resources:
        other = resources_by_address.setdefault(resource.address, resource)
        if other != resource:
            raise BadInput(
                f"{resource.address} is defined twice: in {resource_locations(other)[0]} and in "
                f"{resource_locations(resource)[-1]}",
                "Rename one of them.",
            )
    return list(resources_by_address.values())
