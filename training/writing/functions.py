"""Writes the Python functions of features and derived tables into the folder ``functions``.

The text comes from a function's bundle, since its variables may have changed after it was captured.
It becomes an ordinary module, which usually gives the same digest when it is captured again.
Otherwise the project holds the bundle itself.
"""

from __future__ import annotations

import ast
import json
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from typing import Any

from tondo.features.definitions.derivations import RayData
from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Call
from tondo.features.language.python_calls import spec_of
from tondo.features.user_code.bundles import CODE, FILES, MANIFEST, Bundle, file_digest
from tondo.features.user_code.capture import read_bundle
from tondo.features.user_code.locations import bundle_folder, captured_bundle
from tondo.features.user_code.specs import FunctionSpec, Parameter
from tondo.training.writing.arguments import constructor_arguments
from tondo.training.writing.modules import Module, names_in, unique_name
from tondo.training.writing.spellings import python_type
from tondo.training.writing.values import SyntaxWriter

_FOLDER = "functions"
_CONTAINERS = {
    "numpy": ("numpy", "np", "ndarray"),
    "pandas": ("pandas", "pd", "Series"),
    "arrow": ("pyarrow", "pa", "Array"),
}


class FunctionWriter:
    """Writes uses of functions with ``writer``, and adds their code and data to ``files``.

    ``verbatim`` has the digests to write as bundles. ``digests`` collects all the others.
    """

    def __init__(
        self, writer: SyntaxWriter, files: dict[str, bytes | Path], verbatim: Collection[str]
    ) -> None:
        self.digests: set[str] = set()
        self._writer, self._files, self._verbatim = writer, files, verbatim
        self._stems: dict[object, str] = {}
        self._bundle_variables: dict[str, str] = {}

    def write_call(self, call: Call) -> ast.expr:
        """Writes the call of a feature's function."""
        spec, field, writer = spec_of(call), call.params[1], self._writer
        code = self._parse(spec.name, spec.digest)
        if code is None:
            digest = self._write_bundle(spec.name, spec.digest)
            return writer.construct(call, params=(writer.construct(spec, digest=digest), field))
        stem = self._stem(spec.name, (code.identity, replace(spec, digest=""), spec.examples))
        code.decorate(spec, stem)
        function = self._write_module(code, stem)
        values: dict[str, Any] = {
            name: writer.module.imported(f"{_FOLDER}.{stem}", value.id)
            if isinstance(value, ast.Name)
            else value
            for name, value in code.constants.items()
        }
        values |= {each.name: arg for each, arg in zip(spec.parameters, call.args, strict=True)}
        signature, args = code.function.args, []
        for each in (*signature.posonlyargs, *signature.args):
            if each.arg in code.constants and each not in signature.posonlyargs:
                break
            if each.arg in values:
                args.append(values.pop(each.arg))
        result = writer.call(function, *args, **values)
        return ast.Subscript(result, writer.write(field)) if field else result

    def write_derivation(self, derivation: RayData) -> ast.expr:
        """Writes a ``RayData`` with its function."""
        name, digest, writer = derivation.code.name, derivation.code.digest, self._writer
        code = self._parse(name, digest)
        if code is None:
            function = writer.construct(derivation.code, digest=self._write_bundle(name, digest))
            return writer.construct(derivation, function=function)
        stem, options = self._stem(name, code.identity), constructor_arguments(derivation)
        del options["function"]
        return writer.call(
            RayData, self._write_module(code, stem), **options, **code.resources(stem)
        )

    def _parse(self, name: str, digest: str) -> _Code | None:
        # Code that this process did not define must not run here, as a module would.
        if digest in self._verbatim or captured_bundle(digest) is None:
            return None
        try:
            code = _Code(name, _find_bundle(name, digest))
        except LookupError:
            return None
        self.digests.add(digest)
        return code

    def _stem(self, name: str, identity: object) -> str:
        return self._stems.setdefault(identity, unique_name(name.lower(), self._stems.values()))

    def _write_module(self, code: _Code, stem: str) -> ast.expr:
        self._files[f"{_FOLDER}/__init__.py"] = b""
        self._files[f"{_FOLDER}/{stem}.py"] = code.module.content()
        self._files.update({name: text.encode() for name, text in code.imported_files.items()})
        for name, file in code.bundle.files.items():
            self._files[f"{_FOLDER}/{stem}_files/{name}"] = file
        return self._writer.module.imported(f"{_FOLDER}.{stem}", code.function.name)

    def _write_bundle(self, name: str, digest: str) -> ast.expr:
        """Copies a bundle into the project, and returns the syntax for its digest."""
        if digest not in self._bundle_variables:
            bundle, writer, stem = (
                _find_bundle(name, digest),
                self._writer,
                self._stem(name, digest),
            )
            folder = f"{_FOLDER}/{stem}"
            self._files.update({f"{folder}/{CODE}/{n}": t.encode() for n, t in bundle.code.items()})
            self._files.update({f"{folder}/{FILES}/{n}": file for n, file in bundle.files.items()})
            project = ast.Attribute(writer.call(Path, ast.Name("__file__")), "parent")
            call = writer.call(
                writer.module.imported(read_bundle.__module__, read_bundle.__name__),
                ast.BinOp(project, ast.Div(), ast.Constant(folder)),
                **{k: v for k in ("entry", "load", "requirements") if (v := bundle.manifest[k])},
            )
            self._bundle_variables[digest] = writer.module.assign(f"{stem}_code", call)
        return ast.Attribute(ast.Name(self._bundle_variables[digest]), "digest")


def _find_bundle(name: str, digest: str) -> Bundle:
    if (bundle := captured_bundle(digest)) is None:
        folder = bundle_folder(digest)
        manifest = json.loads((folder / MANIFEST).read_bytes())
        code = {each: (folder / CODE / each).read_text("utf-8") for each in manifest[CODE]}
        return Bundle(manifest, code, {each: folder / FILES / each for each in manifest[FILES]})
    for member, file in bundle.files.items():
        if not file.is_file() or file_digest(file) != bundle.manifest[FILES][member]:
            raise DefinitionError(
                f"{file} has changed since function {name} was used in a definition",
                "Run the cell with that definition again, and then the cells that use it.",
            )
    return bundle


class _Code:
    """A bundle as a module. Raises LookupError unless its entry point is a plain ``def``.

    Attributes:
        constants: The constant arguments by parameter: literals, or variables of the module.
        identity: Equal for calls of one function that differ only in literal arguments.
    """

    def __init__(self, name: str, bundle: Bundle) -> None:
        self.bundle, self.imported_files = bundle, dict(bundle.code)
        file, _, entry = bundle.manifest["entry"].partition(":")
        body = ast.parse(self.imported_files.pop(f"{file}.py")).body
        functions = {each.name: each for each in body if isinstance(each, ast.FunctionDef)}
        self.function, self.constants = functions[name], dict[str, ast.expr]()
        if entry != name:
            self._remove_adapter(functions[entry], body)
        others = [each for each in body if each is not self.function]
        if not any(name in names_in(each) for each in others):
            body = [*others, self.function]  # its decorator may name the function for load=
        self.module = Module(f"The function {name}, with the code and values that it uses.", body)
        resources = [bundle.manifest[key] for key in ("load", "requirements", FILES)]
        self.identity = repr([*map(ast.dump, body), self.imported_files, resources])

    def _remove_adapter(self, adapter: ast.FunctionDef, body: list[ast.stmt]) -> None:
        call = [each for each in ast.walk(adapter) if isinstance(each, ast.Call)].pop()
        body.remove(adapter)
        values = [*call.args, *(each.value for each in call.keywords)]
        variables = {ast.unparse(s.targets[0]): s for s in body if isinstance(s, ast.Assign)}
        for parameter, value in zip(self._parameters(), values, strict=False):
            if isinstance(value, ast.Name):
                assignment = variables[value.id]
                if names_in(assignment.value):
                    self.constants[parameter] = value
                else:
                    self.constants[parameter] = assignment.value
                    body.remove(assignment)

    def _parameters(self) -> dict[str, ast.arg]:
        args = self.function.args
        return {each.arg: each for each in (*args.posonlyargs, *args.args, *args.kwonlyargs)}

    def resources(self, stem: str) -> dict[str, Any]:
        """Returns the options for the requirements and the data files."""
        names = sorted({name.partition("/")[0] for name in self.bundle.files})
        options = {
            "requirements": self.bundle.manifest["requirements"],
            "files": {name: f"{stem}_files/{name}" for name in names},
        }
        return {name: value for name, value in options.items() if value}

    def decorate(self, spec: FunctionSpec, stem: str) -> None:
        """Adds the annotations and the decorator, which a capture removes."""
        writer, options = SyntaxWriter(self.module), self.resources(stem)
        parameters = {each.name: each for each in spec.parameters}
        for name, arg in self._parameters().items():
            arg.annotation = _annotation(writer, parameters[name]) if name in parameters else None
        if load := self.bundle.manifest["load"]:
            options["load"] = ast.Name(load.partition(":")[2])
        results = {each.name: python_type(each.dtype, maps=True) for each in spec.results}
        if spec.is_batch or "" not in results:
            options["returns"] = results.get("", results)
        else:
            self.function.returns = writer.write(results[""])
        for name, value in constructor_arguments(spec).items():
            if name not in ("name", "digest", "parameters", "results"):
                options[name.removeprefix("is_")] = value
        if spec.examples:
            rows = zip(*json.loads(spec.examples), strict=True)
            options["examples"] = [dict(zip(parameters, row, strict=True)) for row in rows]
        decorator = self.module.feature_api("function")
        self.function.decorator_list.insert(
            0, writer.call(decorator, **options) if options else decorator
        )


def _annotation(writer: SyntaxWriter, parameter: Parameter) -> ast.expr:
    annotation: ast.expr
    if parameter.container in _CONTAINERS:
        library, alias, name = _CONTAINERS[parameter.container]
        annotation = ast.Attribute(writer.module.imported(library, name=alias), name)
    else:
        annotation = writer.write(python_type(parameter.dtype, maps=True))
    if parameter.is_nullable:
        annotation = ast.BinOp(annotation, ast.BitOr(), ast.Constant(None))
    is_list = parameter.container == "list"
    return ast.Subscript(ast.Name("list"), annotation) if is_list else annotation
