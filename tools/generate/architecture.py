"""Fills in the table of ``architecture.md``: layers from the import contract in ``pyproject.toml``,
words from the docstrings.

A test runs it with ``--check``. It fails for a file of ``node/`` that belongs to no layer.
"""

import ast
import re
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

from tools.generate.pages import ROOT, filled, write_or_check

PAGE = ROOT / "docs/internals/architecture.md"


def layers() -> list[list[str]]:
    """Modules from top to bottom."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    contracts = project["tool"]["importlinter"]["contracts"]
    lines: list[str] = contracts[0]["layers"]
    return [re.split(r" [|:] ", line) for line in lines]


def unassigned() -> set[str]:
    """Returns the modules that belong to no layer.
    The migrations span the layers, and have a contract of their own."""
    known = {".".join(module.split(".")[:2]) for layer in layers() for module in layer}
    found = {
        f"node.{path.stem}" for path in (*(ROOT / "node").glob("*.py"), *(ROOT / "node").glob("*/"))
    }
    return found - known - {"node.__init__", "node.__pycache__", "node.migrations"}


def rows() -> Iterator[str]:
    yield "| Layer | Path | Purpose |"
    yield "|---|---|---|"
    for height, layer in zip(range(len(layers()), 0, -1), layers(), strict=True):
        for module in layer:
            path = ROOT / module.replace(".", "/")
            yield f"| {height} | {_place(path)} | {_said(path)} |"


def _place(path: Path) -> str:
    return f"`{path.relative_to(ROOT)}{'/' if path.is_dir() else '.py'}`"


def _said(path: Path) -> str:
    """The first sentence of its docstring."""
    source = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
    said = ast.get_docstring(ast.parse(source.read_text())) or ""
    return (
        re.split(r"(?<=\w\w[.)`])\s", " ".join(said.split("\n\n")[0].split()))[0]
        .replace("``", "`")
        .rstrip(".")
    )


def main() -> int:
    left = unassigned()
    if left:
        sys.stderr.write(f"in no layer of the import contract: {', '.join(sorted(left))}\n")
        return 1
    return write_or_check(PAGE, filled(PAGE, {"layers": "\n".join(rows()) + "\n"}))


if __name__ == "__main__":
    raise SystemExit(main())
