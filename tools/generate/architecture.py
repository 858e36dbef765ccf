"""Fills in the table of ``architecture.md``: the parts from the import contract in
``pyproject.toml``, and the words from the docstrings.

A test runs it with ``--check``. It fails for anything in ``node/`` that the contract leaves out.
"""

import ast
import re
import sys
import tomllib
from pathlib import Path

from tools.generate.pages import ROOT, filled, write_or_check

PAGE = ROOT / "docs/internals/architecture.md"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
PARTS = PROJECT["tool"]["importlinter"]["contracts"][0]


def parts() -> list[Path]:
    """Returns the parts from top to bottom. The migrations span them, and come last."""
    found = _paths([*PARTS["layers"], "node.migrations"])
    return [path for path in found if path.is_dir()]


def unassigned() -> list[str]:
    known = {part.name for part in parts()} | {"__init__", "__main__"}
    modules = {path.stem for path in ROOT.glob("node/*.py")}
    packages = {path.parent.name for path in ROOT.glob("node/*/__init__.py")}
    return sorted((modules | packages) - known)


def table(folders: list[Path]) -> str:
    rows = (f"| `{folder.relative_to(ROOT)}/` | {_purpose(folder)} |\n" for folder in folders)
    return f"| Part | Purpose |\n|---|---|\n{''.join(rows)}"


def _paths(layers: list[str]) -> list[Path]:
    modules = (module for layer in layers for module in re.split(r" [|:] ", layer))
    return [ROOT / module.replace(".", "/") for module in modules]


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
    return write_or_check(PAGE, filled(PAGE, {"parts": table(parts())}))


if __name__ == "__main__":
    raise SystemExit(main())
