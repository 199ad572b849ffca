"""Projects: directories of definitions, models and resources, loaded by path.

A project's Python code runs in the client or in its own job. Servers get only data.
"""

from __future__ import annotations

import builtins
import hashlib
import importlib.util
import inspect
import re
import sys
import traceback
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import FrozenInstanceError, dataclass, replace
from functools import partial
from importlib.machinery import SourceFileLoader
from operator import attrgetter
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any

from tondo.app.control.resources import Resource, make, of_definition, read_yaml
from tondo.app.control.unit_warnings import bare_number_warnings
from tondo.app.errors import BadInput, DefinitionError, NotFound, TondoError
from tondo.app.projects import dropped, model_checks, unapplied
from tondo.app.projects.field_warnings import field_warnings
from tondo.app.projects.lost_units import lost_unit_warnings
from tondo.app.projects.model_names import model_name_warnings
from tondo.app.projects.source_lines import YAML, placed_at, places_of
from tondo.app.projects.stale_modules import stale_module_warnings
from tondo.app.projects.unapplied import BIND_DEFINITION, FAMILY, MOVE_MODEL, Unapplied
from tondo.features.creations import Creation, recording
from tondo.features.definitions import Entity, FeatureService, FeatureView, RequestView, Source
from tondo.features.extras import install_hint
from tondo.features.frozen import FrozenMap
from tondo.features.library import Library
from tondo.features.naming import did_you_mean
from tondo.features.project_folders import (
    DEFINITIONS_FILE,
    PROJECT_FILE,
    PROJECT_FILES,
    import_folders,
)

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel

MODEL_FILE = "model.py"
_KINDS = (Entity, FeatureService, FeatureView, RequestView, Source)
_CALL = re.compile(r"([\w.]+)\(\) (?:got|missing|takes) ")


@dataclass(frozen=True, slots=True)
class Loaded:
    """The resources of a path; ``whole`` if they are all that the project should have.

    ``others`` is what else its files seem to define, which another path may supply.
    """

    project: str
    resources: tuple[Resource, ...]
    whole: bool
    others: tuple[Unapplied, ...] = ()
    warnings: tuple[str, ...] = ()
    models: tuple[CanvasModel, ...] = ()


def load_paths(
    paths: Sequence[Path], earlier: Sequence[FeatureView] = ()
) -> tuple[list[Resource], list[str], list[str]]:
    """The resources of paths, the projects that were loaded whole, and warnings about the files.

    Every check that needs the files belongs here, because a remote platform gets only data.
    Raises the errors of ``load_path``, and BadInput if the files define nothing to apply.
    """
    loaded = [load_path(path, earlier) for path in paths]
    resources = unique(each for part in loaded for each in part.resources)
    others = (each for part in loaded for each in part.others)
    warnings = unapplied.warnings_about(others, {each.address for each in resources})
    empty = [str(path) for path, part in zip(paths, loaded, strict=True) if not part.resources]
    if paths and not resources:
        raise BadInput(
            f"there is no definition, model or resource to apply in {', '.join(empty)}",
            " ".join(warnings)
            or "Pass the project's directory. That also deletes what you removed.",
        )
    warnings += [f"{path} has no definition, model or resource to apply" for path in empty]
    if not paths:
        warnings.append("no path was given, so nothing is applied. Pass the project's directory.")
    warnings += [line for part in loaded for line in part.warnings]
    models = [model for part in loaded for model in part.models]
    warnings += field_warnings(resources)
    warnings += model_checks.model_warnings(models, resources)
    warnings += model_name_warnings(models, resources)
    for schedule in (r for r in resources if r.kind == "Schedule" and r.spec["settings"]):
        warnings += model_checks.check_schedule(schedule, _scheduled_model(schedule, models))
    return resources, [each.project for each in loaded if each.whole], warnings


def _scheduled_model(schedule: Resource, loaded: Sequence[CanvasModel]) -> CanvasModel | None:
    """The model that a schedule trains, if it was loaded or is in the schedule's project."""
    family = schedule.spec["family"]
    for model in loaded:
        if model.family == family:
            return model
    try:
        return load_model(find_model(family, import_folders(Path(schedule.origin))))
    except (NotFound, DefinitionError):  # an error in another file must not block this one
        return None


def load_path(path: Path, earlier: Sequence[FeatureView] = ()) -> Loaded:
    """The resources of a project directory, a Python file or a YAML file.

    ``earlier`` are the replaced versions of views, which services may pin.
    Raises NotFound, BadInput or DefinitionError with the file and line.
    """
    if path.is_dir():
        return _load_directory(path.resolve(), earlier)
    if not path.exists():
        raise NotFound(f"{path} does not exist", "Pass a project directory or a file of one.")
    if path.suffix.lower() == ".py":
        return _load_python(path.resolve(), earlier)
    if path.suffix.lower() in YAML:
        return _load_file(path.resolve(), _read_yaml(path.resolve()))
    raise BadInput(f"{path} is neither Python nor YAML", "Pass a directory, a .py or a .yaml file.")


def load_library(path: Path, earlier: Sequence[FeatureView] = ()) -> Library:
    """The definitions of a project directory or Python file, without applying them.

    ``earlier`` is as in ``load_path``.
    """
    file = _find(path, DEFINITIONS_FILE) if path.is_dir() else path
    if file is None or not file.exists():
        raise NotFound(f"{path} has no {DEFINITIONS_FILE}", "Pass a project directory.")
    return _library(file.resolve(), _run(file.resolve()), earlier)


def load_model(path: Path) -> CanvasModel:
    """The ``MODEL`` of a model's Python file."""
    return _model_in(_run(path.resolve()), path)


def _model_in(module: ModuleType, path: Path) -> CanvasModel:
    from tondo.training.canvas import CanvasModel

    model = getattr(module, "MODEL", None)
    if not isinstance(model, CanvasModel):
        raise DefinitionError(f"{path} has no MODEL", "Write MODEL = CanvasModel(…).")
    return model


def model_files(directory: Path) -> list[Path]:
    """The Python files of a project's models."""
    return sorted(p for p in directory.glob("models/*/*") if p.name.lower() == MODEL_FILE)


def find_model(family: str, directories: Iterable[Path]) -> Path:
    """The file of the model of that family in the first of the projects that has one.

    Files in a folder with its name come first, so that errors in others rarely matter.
    """
    families, name = [], family.rpartition(".")[2]
    for directory in directories:
        for file in sorted(model_files(directory), key=lambda file: file.parent.name != name):
            other = load_model(file).family
            if other == family:
                return file
            families.append(other)
    raise NotFound(f"there is no model {family!r}", did_you_mean(family, families, "models"))


def _load_directory(directory: Path, earlier: Sequence[FeatureView]) -> Loaded:
    files = sorted(path for path in directory.iterdir() if path.suffix.lower() in YAML)
    resources = [resource for file in files for resource in _read_yaml(file)]
    modules: dict[Path, ModuleType] = {}
    creations: list[Creation] = []
    if main := _find(directory, DEFINITIONS_FILE):
        modules[main] = _run(main, creations)
        resources += _definitions(main, modules[main], earlier)
    for file in model_files(directory):
        modules[file] = _run(file, creations)
        resources.append(_family(file, modules[file]))
    if not resources:
        raise NotFound(
            f"{directory} is not a project", f"Add a {DEFINITIONS_FILE} or a {PROJECT_FILE}."
        )
    name = _project_name(resources, directory)
    if not any(r.kind == "Project" for r in resources):
        resources.append(make("Project", name, {}))
    placed = [
        replace(r, project=name, origin=str(directory) if r.kind == "Project" else r.origin)
        for r in resources
    ]
    creations = [each for each in creations if dropped.is_in_project(each, directory)]
    others = [*dropped.candidates(creations, main), *unapplied.in_directory(directory, modules)]
    for file, module in modules.items():
        if file.parent == directory:
            others += _nested_definitions(file, module)
        others += _other_models(file, module)
    warnings = _code_warnings(modules, creations, resources)
    models = tuple(_model_in(modules[file], file) for file in model_files(directory))
    return Loaded(name, tuple(unique(placed)), True, _without_repeats(others), warnings, models)


def _load_python(file: Path, earlier: Sequence[FeatureView]) -> Loaded:
    creations: list[Creation] = []
    module = _run(file, creations)
    if file.name.lower() == DEFINITIONS_FILE:
        creations = [each for each in creations if dropped.is_in_project(each, file.parent)]
    else:
        creations = [each for each in creations if each.file == file]
    resources = _definitions(file, module, earlier)
    models: tuple[CanvasModel, ...] = ()
    if len(file.parents) > 2 and file in model_files(file.parents[2]):
        resources.append(_family(file, module))
        models = (_model_in(module, file),)
    others = [
        *dropped.candidates(creations, file),
        *unapplied.in_file(file),
        *_nested_definitions(file, module),
        *_other_models(file, module),
    ]
    warnings = _code_warnings({file: module}, creations, resources)
    loaded = _load_file(file, resources)
    return replace(loaded, others=_without_repeats(others), warnings=warnings, models=models)


def _code_warnings(
    modules: Mapping[Path, ModuleType], creations: Sequence[Creation], resources: Sequence[Resource]
) -> tuple[str, ...]:
    """The warnings about what the Python files overwrite, never create, or give no unit."""
    warnings = list(dropped.overwritten(creations, resources))
    for file, module in modules.items():
        warnings += [*unapplied.ineffective_code(file), *dropped.unused_generators(file, module)]
        warnings += unapplied.unused_variants(file, vars(module))
        warnings += lost_unit_warnings(file, unapplied.syntax_tree(file), vars(module))
    files = {*modules, *(creation.file for creation in creations)}
    warnings += stale_module_warnings(set().union(*map(unapplied.imported_packages, files)))
    specs = [resource.spec for resource in resources]
    for definition in (each.definition for each in creations):
        if (lines := [*bare_number_warnings(definition)]) and of_definition(
            definition
        ).spec in specs:
            warnings += [line for line in lines if line not in warnings]
    return tuple(warnings)


def _without_repeats(others: Iterable[Unapplied]) -> tuple[Unapplied, ...]:
    """Each once, as it was first reported."""
    first: dict[tuple[str, object], Unapplied] = {}
    for each in others:
        first.setdefault((each.kind, each.name or each.file), each)
    return tuple(first.values())


def _nested_definitions(file: Path, module: ModuleType) -> Iterator[Unapplied]:
    """The definitions that a file holds at any depth, also those with computed names."""
    for value in _reachable(vars(module).values(), set(), in_modules=True):
        if isinstance(value, _KINDS):
            yield Unapplied(file, 0, type(value).__name__, value.name, BIND_DEFINITION)


def _other_models(file: Path, module: ModuleType) -> Iterator[Unapplied]:
    canvas = sys.modules.get("tondo.training.canvas")  # without it, there is no model
    for value in _reachable(vars(module).values(), set(), in_modules=False) if canvas else ():
        if canvas and isinstance(value, canvas.CanvasModel):
            yield Unapplied(file, 0, FAMILY, value.family, MOVE_MODEL)


def _reachable(values: Collection[Any], seen: set[int], *, in_modules: bool) -> Iterator[Any]:
    """The values, with those in their containers and in the modules of the project."""
    for value in list(values):
        inner = value.values() if isinstance(value, dict) else value
        if isinstance(value, ModuleType):
            # Only the project's own modules are removed from sys.modules after loading.
            is_own = in_modules and sys.modules.get(value.__name__) is not value
            inner = vars(value).values() if is_own else ()
        elif not isinstance(value, dict | list | tuple | set | frozenset):
            yield value
            continue
        if id(value) not in seen and value is not vars(builtins):
            seen.add(id(value))
            yield from _reachable(inner, seen, in_modules=in_modules)


def _load_file(file: Path, resources: Sequence[Resource]) -> Loaded:
    files = (_find(folder, *PROJECT_FILES) for folder in file.parents)
    about = next(filter(None, files), None)
    name = _project_name(_read_yaml(about), about.parent) if about else ""
    placed = [replace(resource, project=resource.project or name) for resource in resources]
    return Loaded(name, tuple(unique(placed)), whole=False)


def _find(directory: Path, *names: str) -> Path | None:
    """The first of these files that the directory has, whatever their case."""
    try:
        files = {path.name.lower(): path for path in directory.iterdir()}
    except OSError:
        return None  # users may have no access to a folder above the project
    return next((files[name] for name in names if name in files), None)


def _project_name(resources: Iterable[Resource], directory: Path) -> str:
    projects = [r for r in resources if r.kind == "Project"]
    if len(projects) > 1:
        places = dict.fromkeys(place for each in projects for place in places_of(each))
        raise BadInput(
            f"{directory} defines {len(projects)} projects: in {' and in '.join(places)}",
            "Keep one resource of kind Project.",
        )
    return projects[0].name if projects else directory.name


def _read_yaml(file: Path) -> list[Resource]:
    try:
        text = file.read_text(encoding="utf-8")
    except UnicodeDecodeError as error:
        raise BadInput(f"{file} is not UTF-8: {error.reason}", "Save it as UTF-8.") from None
    return read_yaml(text, str(file))


def _definitions(file: Path, module: ModuleType, earlier: Sequence[FeatureView]) -> list[Resource]:
    library = _library(file, module, earlier)
    return [of_definition(definition, str(file)) for definition in library.definitions()]


def _library(file: Path, module: ModuleType, earlier: Sequence[FeatureView]) -> Library:
    """The checked definitions of a file; errors name the line."""
    library = Library()
    library.remember(*earlier)
    for definition in _defined_in(module):
        with placed_at(file, definition):
            library.add(definition)
    library.check(partial(placed_at, file))
    return library


def check_against_tables(
    resources: Iterable[Resource],
    fill: Callable[[Library], Library],
    check: Callable[[Source], None],
) -> None:
    """Raises an error, with file and line, for definitions that do not match existing tables.

    ``fill`` gives sources without a schema that of their table; ``check`` raises an error if the
    schema of a source does not match its table.
    """
    for resource in resources:
        definition = resource.definition
        if isinstance(definition, Source) and (definition.schema is not None or definition.at):
            with placed_at(Path(resource.origin), definition):
                check(definition)
        if isinstance(definition, FeatureView) and definition.source.schema is None:
            library = Library()
            library.add(definition)
            with placed_at(Path(resource.origin), definition):
                fill(library)


def _defined_in(module: ModuleType) -> list[Any]:
    """The definitions in the variables of a file, and in their lists and dicts."""
    definitions: list[Any] = []
    for value in vars(module).values():
        items = value.values() if isinstance(value, dict) else value
        items = items if isinstance(value, dict | list | tuple) else (value,)
        definitions += [v for v in items if isinstance(v, _KINDS) and v not in definitions]
    return definitions


def _family(file: Path, module: ModuleType) -> Resource:
    from tondo.training.parameters import check_parameters

    model = _model_in(module, file)
    with _located(file):
        check_parameters(model)
    spec = {"service": model.service, "metric": model.metric, "owner": model.owner}
    if model.answers_several:
        spec["answer"] = model.answer_kind
    about = {"owner": model.owner, "description": model.description, "origin": str(file)}
    return make("ModelFamily", model.family, spec, **about)


def unique(resources: Iterable[Resource]) -> list[Resource]:
    """Each resource once; raises BadInput for two different ones with one address."""
    seen: dict[str, Resource] = {}
    for resource in resources:
        other = seen.setdefault(resource.address, resource)
        if other != resource:
            raise BadInput(
                f"{resource.address} is defined twice: in {places_of(other)[0]} and in "
                f"{places_of(resource)[-1]}",
                "Rename one of them.",
            )
    return list(seen.values())


def _run(file: Path, creations: list[Creation] | None = None) -> ModuleType:
    """Executes a file as a module with a unique name, so that projects do not conflict.

    The definitions that it creates are added to ``creations``.
    """
    name = f"_tondo_project_{hashlib.sha256(str(file).encode()).hexdigest()[:12]}"
    loader = SourceFileLoader(name, str(file))  # Python's default requires the suffix .py
    spec = importlib.util.spec_from_file_location(name, file, loader=loader)
    if spec is None or spec.loader is None or not file.exists():
        raise NotFound(f"there is no file {file}")
    module = importlib.util.module_from_spec(spec)
    with _importable(import_folders(file)), _located(file), recording(creations):
        sys.modules[name] = module
        spec.loader.exec_module(module)
    return module


@contextmanager
def _importable(folders: Sequence[Path]) -> Iterator[None]:
    """Puts folders first in the import path while a file is loaded, as Python does for scripts.

    Modules with the same names that were loaded from elsewhere are restored afterwards.
    """
    places = [str(folder) for folder in dict.fromkeys(folders)]
    paths = (path for folder in folders for path in folder.iterdir())
    modules = {path.stem for path in paths if path.suffix == ".py" or any(path.glob("*.py"))}
    names = modules - sys.stdlib_module_names
    replaced = {n: sys.modules.pop(n) for n in list(sys.modules) if n.partition(".")[0] in names}
    before, writes = set(sys.modules), sys.dont_write_bytecode
    sys.path[:0] = places
    sys.dont_write_bytecode = True
    try:
        yield
    finally:
        sys.dont_write_bytecode = writes
        for place in places:
            sys.path.remove(place)
        for name in set(sys.modules) - before:
            if name.partition(".")[0] in names:
                del sys.modules[name]
        sys.modules.update(replaced)


@contextmanager
def _located(file: Path) -> Iterator[None]:
    """Turns any error of the project's code into a DefinitionError with file and line."""
    try:
        yield
    except SyntaxError as error:
        line = (error.text or "").strip()
        where = f"{error.filename}:{error.lineno}" if error.lineno else str(file)
        raise DefinitionError(f"{where}: {error.msg}", line) from error
    except TondoError as error:
        where = _place(error, file)
        raise DefinitionError(f"{where}: {error.what}", error.hint) from error
    except (Exception, SystemExit) as error:
        where = _place(error, file)
        what = f"{where}: {type(error).__name__}: {error}"
        raise DefinitionError(what, _fix_hint(error)) from error


def _fix_hint(error: BaseException) -> str:
    if isinstance(error, SystemExit):
        return 'Move that call into a block under: if __name__ == "__main__":'
    if isinstance(error, TypeError) and "integer-arrays with Timestamp" in str(error):
        return "pandas does not know Tondo's durations. Use timedelta(days=30) with a Timestamp."
    if isinstance(error, FrozenInstanceError) or FrozenMap.__name__ in str(error):
        return "Definitions are immutable. Pass the final values when you create one."
    if isinstance(error, AttributeError) and error.name and error.obj is not None:
        known = (name for name in dir(error.obj) if not name.startswith("_"))
        return did_you_mean(error.name, known, "names")
    hint = _call_hint(error) if isinstance(error, TypeError) else install_hint(error)
    return hint or "Fix this line of the project."


def _call_hint(error: TypeError) -> str:
    """Lists the arguments of the called function, or returns "" if it is not one of Tondo's."""
    call = _CALL.match(str(error))
    if call is None:
        return ""
    name = call[1].removesuffix(".__init__")
    function = _function(name)
    if function is None or _is_shadowed(error, name, function):
        return ""
    parameters = inspect.signature(function).parameters.values()
    named = [p for p in parameters if p.name != "self" and p.kind is not p.VAR_POSITIONAL]
    needed = ", ".join(p.name for p in named if p.default is p.empty)
    optional = ", ".join(p.name for p in named if p.default is not p.empty)
    parts = [needed, optional and f"optionally {optional}"]
    return f"{name}() takes {'; '.join(filter(None, parts))}."


def _function(name: str) -> Any:
    """The public function or class of that name, if Tondo has one."""
    from tondo import features, training

    for module in (features, training):
        try:
            return attrgetter(name)(module)
        except AttributeError:
            continue
    return None


def _is_shadowed(error: TypeError, name: str, function: Any) -> bool:
    """Whether the name belongs to a function of the project where the call is."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    known = {} if trace is None else trace.tb_frame.f_globals
    return known.get(name, function) is not function


def _place(error: BaseException, file: Path) -> str:
    """The file and line of the innermost call in the project."""
    calls = reversed(traceback.extract_tb(error.__traceback__))
    project = import_folders(file)[1]
    inside = (
        call
        for call in calls
        if (path := Path(call.filename)).is_relative_to(project)
        and "site-packages" not in path.relative_to(project).parts
    )
    return next((f"{call.filename}:{call.lineno}" for call in inside), str(file))
