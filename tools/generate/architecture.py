"""Fills in the tables of ``architecture.md``: the parts and their layers from the import contracts
in ``pyproject.toml``, and the words from the docstrings.

A test runs it with ``--check``. It fails for anything in ``node/`` that the contracts leave out.
"""

import ast
import re
import sys
import tomllib
from pathlib import Path

from tools.generate.pages import ROOT, filled, write_or_check

PAGE = ROOT / "docs/internals/architecture.md"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
PARTS, *OTHER_CONTRACTS = PROJECT["tool"]["importlinter"]["contracts"]


def parts() -> list[Path]:
    """Returns the parts from top to bottom. The migrations span them, and come last."""
    found = _paths(ROOT, [*PARTS["layers"], "node.migrations"])
    return [path for path in found if path.is_dir()]


def layers(part: Path) -> list[Path]:
    """Returns a part's folders from top to bottom, or nothing if no contract orders them."""
    name = ".".join(part.relative_to(ROOT).parts)
    for contract in OTHER_CONTRACTS:
        if contract.get("containers") == [name]:
            return [path for path in _paths(part, contract["layers"]) if path.is_dir()]
    return []


def unassigned() -> list[str]:
    known = {part.name for part in parts()} | {"__init__", "__main__"}
    modules = {path.stem for path in ROOT.glob("node/*.py")}
    packages = {path.parent.name for path in ROOT.glob("node/*/__init__.py")}
    return sorted((modules | packages) - known)


def table(heading: str, folders: list[Path], parent: Path) -> str:
    rows = (f"| `{folder.relative_to(parent)}/` | {_purpose(folder)} |\n" for folder in folders)
    return f"| {heading} | Purpose |\n|---|---|\n{''.join(rows)}"


def _paths(parent: Path, layers: list[str]) -> list[Path]:
    modules = (module for layer in layers for module in re.split(r" [|:] ", layer))
    return [parent / module.replace(".", "/") for module in modules]


def _purpose(folder: Path) -> str:
    """Returns the first sentence of the package's docstring."""
    docstring = ast.get_docstring(ast.parse((folder / "__init__.py").read_text())) or ""
    paragraph = " ".join(docstring.split("\n\n")[0].split())
    sentence = paragraph.partition(". ")[0]
    return sentence.replace("``", "`").removesuffix(".")


def main() -> int:
    if left := unassigned():
        sys.stderr.write(f"in no part of the import contract: {', '.join(left)}\n")
        return 1
    inner = (
        table(f"In `{part.relative_to(ROOT)}/`", layers(part), part)
        for part in parts()
        if layers(part)
    )
    tables = {"parts": table("Part", parts(), ROOT), "layers": "\n".join(inner)}
    return write_or_check(PAGE, filled(PAGE, tables))


if __name__ == "__main__":
    raise SystemExit(main())
