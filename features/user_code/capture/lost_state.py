"""Refuses code that relies on a setting which the project makes outside of the captured code."""

from __future__ import annotations

import ast
import inspect
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache

from tondo.features.errors import DefinitionError
from tondo.features.user_code.capture import source
from tondo.features.user_code.capture.imports import is_installed, is_library
from tondo.features.user_code.capture.side_effects import SideEffect, SideEffectScanner

_HARMLESS_LIBRARIES = re.compile(
    r"atexit|faulthandler|gc|logging|loguru|matplotlib|multiprocessing|plotly|ray|rich|seaborn"
    r"|signal|socket|structlog|tqdm|sys"
)
_HARMLESS_SETTINGS = re.compile(
    r"seed|random\.set_?state|display|print_?options|plotting|styler|float_format|set_(tbl|fmt)_"
    r"|max_(rows|col)|chained_assignment|copy_on_write|thread|cpu_count|verbos|progress|logg"
    r"|log_?level|disable_warnings|set_grad_enabled",
    re.IGNORECASE,
)
_LIBRARIES_BY_ANNOTATION = {
    "Series|DataFrame|Dataset": ("pandas", "numpy"),
    "ndarray|NDArray": ("numpy",),
    r"\bArray|Dataset": ("pyarrow",),
}
_LOCAL_TIME_NAMES = {"astimezone", "ctime", "fromtimestamp", "localtime", "mktime", "timestamp"}
_LOCALE_NAMES = {"locale", "calendar", "strftime", "strptime"}
_LOCALE_FORMAT = re.compile(r".*%[aAbBcpxX].*|[\d.]*n")


def scan_project(files: Iterable[tuple[str, str]]) -> SideEffectScanner:
    """Scans modules, given with their files, and the project code that is running now."""
    callers = list(_project_callers())
    roots = [*((module, file) for module, file, _ in reversed(callers)), *files]
    if "__main__" in dict(roots) and not hasattr(sys.modules["__main__"], "__file__"):
        roots[:0] = [("__main__", cell) for cell in source.notebook_cells()]
    key = tuple(dict.fromkeys(roots)), frozenset(path for _, _, path in callers), len(sys.modules)
    if any(source.read_source(file) != text for file, text in _scan(*key).texts.items()):
        _scan.cache_clear()
    return _scan(*key)


@lru_cache(8)
def _scan(
    roots: tuple[tuple[str, str], ...], running_functions: frozenset[str], module_count: int
) -> SideEffectScanner:
    scanner = SideEffectScanner()
    for module, filename in roots:
        scanner.scan_file(module, filename)
    scanner.scan_calls(set(running_functions))
    return scanner


def _project_callers() -> Iterator[tuple[str, str, str]]:
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        module, code = frame.f_globals.get("__name__", ""), frame.f_code
        if module in sys.modules and not (is_library(module) or is_installed(code.co_filename)):
            yield module, code.co_filename, f"{module}.{code.co_qualname}"
            if module.startswith("_tondo_project_") and code.co_name == "<module>":
                return  # the script that applies a project is not part of it


def reject_lost_state(
    project: SideEffectScanner, code: Mapping[str, str], entries: Iterable[str], annotations: str
) -> None:
    """Raises DefinitionError for a side effect that matters to ``code``, which does not repeat it.

    ``annotations`` name the types of its arguments, whose libraries it uses without an import.
    """
    if not project.effects:
        return
    words, libraries = _words_and_libraries(code.values(), annotations)
    captured = SideEffectScanner(follows_imports=False)
    for file, text in code.items():
        module = file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        captured.scan_file(module, file, text)
    captured.scan_calls({*words, *entries, "__init__", "__call__"})
    entry_module, *copied_modules = captured.modules
    for effect in project.effects:
        if effect.module in copied_modules:
            continue  # it runs again when that module is imported
        repeating_modules = {each.module for each in captured.effects if each == effect}
        statement = f"{effect.filename}:{effect.line}: `{effect.text[:100]}`"
        owners = [name for name in project.modules if effect.path.startswith(f"{name}.")]
        if owner := max(owners, key=len, default=""):
            is_lost = owner in copied_modules and entry_module not in repeating_modules
            if is_lost and "()" not in effect.path:  # otherwise, it is local to a call
                raise DefinitionError(
                    f"{statement} changes the module {owner}, which the code imports inside a "
                    "function, so it would get the unchanged module",
                    f"Import {owner} only at the top of the file, to store its current values.",
                )
        elif not repeating_modules and _affects(effect, words, libraries):
            raise DefinitionError(
                f"{statement} changes a setting that the code may depend on, but does not run in "
                "the code's process",
                "Move it into a function that you pass as load=, or for RayData, into the "
                "function that needs it. In a notebook, restart the kernel if you remove it.",
            )


def _words_and_libraries(texts: Iterable[str], annotations: str) -> tuple[set[str], set[str]]:
    """Returns the names and strings in code, and the top-level packages that it uses."""
    words, libraries = set[str](), set[str]()
    for node in (node for text in texts for node in ast.walk(source.parse_source(text))):
        match node:
            case (
                ast.Name(word) | ast.Attribute(_, word) | ast.alias(word) | ast.Constant(str(word))
            ):
                words.add(word)
            case ast.Import(aliases):
                libraries.update(alias.name.partition(".")[0] for alias in aliases)
            case ast.ImportFrom(str(module)) if module != "__future__":
                libraries.add(module.partition(".")[0])
    for pattern, names in _LIBRARIES_BY_ANNOTATION.items():
        if re.search(pattern, annotations) or names[0] in libraries or "map_batches" in words:
            libraries.update(names)
    return words | libraries, libraries


def _affects(effect: SideEffect, words: set[str], libraries: set[str]) -> bool:
    path, library = effect.path, effect.path.partition(".")[0]
    if path.startswith(("os.environ.", "os.putenv")):
        if effect.key == "TZ":
            return "'UTC'" not in effect.text and bool(words & _LOCAL_TIME_NAMES)
        return bool(effect.key in words - {""} and words & {"environ", "getenv"})
    if path == "locale.setlocale":
        return bool(words & _LOCALE_NAMES) or any(map(_LOCALE_FORMAT.fullmatch, words - {"n"}))
    if library == "warnings":
        may_warn = library in libraries or not libraries <= sys.stdlib_module_names
        return may_warn and "'error'" in effect.text
    if library == "tqdm" and path.endswith(".pandas"):
        return any(word.startswith("progress_") for word in words)
    if path == "numpy.seterr" and not re.search("'raise'|'call'", effect.text):
        return False
    only_keyword = re.findall(r"\((\w+)=[^,]*$", effect.text)  # as in set_config(display=…)
    setting = " ".join((path, effect.key, *only_keyword))
    is_harmless = _HARMLESS_LIBRARIES.fullmatch(library) or _HARMLESS_SETTINGS.search(setting)
    return library in libraries and not is_harmless
