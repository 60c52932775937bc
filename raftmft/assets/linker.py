"""Joins ES modules into one script.

Each module becomes a function that runs after those that it imports, and that returns its exports. Only `import` and
`export` statements at the beginning of a line are rewritten, so no JavaScript parser is needed. Imports are copies
instead of live bindings. What would make that difference visible is refused: cycles, `export let` and `export var`.

A file that ends in `.mjs` is a minified library. Its imports, which come first, and its list of exports, which comes
last, are moved to lines of their own. It imports the package NAME from the file NAME.mjs in its own directory.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping

_NAME = r"[\w$]+"
_STATEMENT = re.compile(
    rf"""^(?:
      import[ ](?:\{{(?P<imported>[^}}]*)\}}|\*[ ]as[ ](?P<namespace>{_NAME}))[ ]from[ ]"(?P<source>[^"]+)";
    | export[ ](?:\{{(?P<listed>[^}}]*)\}}|\*(?=[ ]from))(?:[ ]from[ ]"(?P<origin>[^"]+)")?;
    | export[ ](?=(?:const|class|(?:async[ ])?function\*?)[ ](?P<declared>{_NAME}|[\[{{][\w$,\s]+[\]}}]))
)""",
    re.MULTILINE | re.VERBOSE,
)
_UNSUPPORTED = re.compile(r"^(?:import|export)\b.*|\bimport(?:\(|\.meta).*", re.MULTILINE)
_MINIFIED_IMPORT = re.compile(r'import(?P<names>\{[^}]*\})from"(?P<package>[\w-]+)";')
_MINIFIED_EXPORT = re.compile(r"(?<=[;}])export(?P<names>\{[^}]*\});\s*(?://.*\s*)?\Z")


def link(files: Mapping[str, bytes], entry: str) -> str:
    """Returns statements that run `entry` and all that it imports, and store their exports in `$modules` by path.

    Raises ValueError for a missing module or export, a cycle, or an unsupported form of `import` or `export`.
    """
    linker = _Linker(files)
    linker.add(entry, ())
    return "".join(linker.output)


class _Linker:
    def __init__(self, files: Mapping[str, bytes]) -> None:
        self._files = files
        self._exports: dict[str, list[str]] = {}
        self.output: list[str] = []

    def add(self, path: str, importers: tuple[str, ...]) -> None:
        """Appends a module to the output, after its imports, unless it is already there."""
        if path in self._exports:
            return
        chain = (*importers, path)
        if path in importers or path not in self._files:
            raise ValueError(f"{' imports '.join(chain)}, which is {'a cycle' if path in importers else 'missing'}")
        source = self._files[path].decode()
        if path.endswith(".mjs"):
            source = _expand_minified(path, source)
        imports: dict[str, str] = {}  # the expression for each name
        exports: dict[str, str] = {}
        for statement in _STATEMENT.finditer(source):
            if statement["namespace"]:
                imports[statement["namespace"]] = _reference(self._require(statement["source"], chain))
            elif statement["source"]:
                imports |= self._bindings(statement["source"], statement["imported"], chain)
            elif statement["declared"]:
                exports |= {name: name for name in re.findall(_NAME, statement["declared"])}
            elif statement["listed"] is None:  # with `export *`, the module's own exports take precedence
                exports = self._bindings(statement["origin"], None, chain) | exports
            elif statement["origin"]:
                exports |= self._bindings(statement["origin"], statement["listed"], chain)
            else:
                exports |= _aliases(statement["listed"])
        body = _STATEMENT.sub("", source)
        if unsupported := _UNSUPPORTED.search(body):
            raise ValueError(f"{path} has an unsupported statement: {unsupported[0]}")
        constants = "".join(f"const {name} = {value}; " for name, value in imports.items())
        result = ", ".join(f"{name}: {value}" for name, value in exports.items())
        self.output.append(f"{_reference(path)} = (() => {{ {constants}\n{body}\nreturn {{ {result} }};\n}})();\n")
        self._exports[path] = list(exports)

    def _require(self, specifier: str, chain: tuple[str, ...]) -> str:
        """Adds a module that the last one in `chain` refers to, and returns its path."""
        path = posixpath.normpath(posixpath.join(posixpath.dirname(chain[-1]), specifier))
        self.add(path, chain)
        return path

    def _bindings(self, specifier: str, listed: str | None, chain: tuple[str, ...]) -> dict[str, str]:
        """Returns the expression for each listed export of another module, or with None for all its exports."""
        path = self._require(specifier, chain)
        names = {name: name for name in self._exports[path]} if listed is None else _aliases(listed)
        if missing := set(names.values()).difference(self._exports[path]):
            raise ValueError(f"{chain[-1]} imports {', '.join(sorted(missing))}, which {path} does not export")
        return {alias: f"{_reference(path)}.{name}" for alias, name in names.items()}


def _expand_minified(path: str, source: str) -> str:
    """Returns a minified library with its `import` and `export` statements in the form that `_STATEMENT` matches."""
    lines = []
    start = 0
    while imported := _MINIFIED_IMPORT.match(source, start):
        lines.append(f'import {imported["names"]} from "./{imported["package"]}.mjs";')
        start = imported.end()
    exported = _MINIFIED_EXPORT.search(source, start)
    if not exported:
        raise ValueError(f"{path} does not end with a list of exports")
    return "\n".join([*lines, source[start : exported.start()], f"export {exported['names']};"])


def _reference(path: str) -> str:
    return f'$modules["{path}"]'


def _aliases(listed: str) -> dict[str, str]:
    """Returns {"a": "a", "c": "b"} for "a, b as c"."""
    return {words[-1]: words[0] for words in map(str.split, listed.split(",")) if words}
