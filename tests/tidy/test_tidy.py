"""Checks that generated documents are current, and that the source tree is consistent.
``make lint`` runs the linters."""

import re
import subprocess
import sys
import tomllib
from graphlib import TopologicalSorter
from pathlib import Path

import grimp
import pytest

ROOT = Path(__file__).parents[2]


def run(*command: str) -> None:
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=600, check=False
    )
    if done.returncode:
        pytest.fail(
            f"{' '.join(command)}\n{done.stdout[-6000:]}{done.stderr[-2000:]}", pytrace=False
        )


@pytest.mark.parametrize("part", ["settings", "metrics", "asyncapi", "architecture", "commands"])
def test_the_generated_parts_of_the_manual_are_up_to_date(part) -> None:
    run(sys.executable, "-m", f"tools.generate.{part}", "--check")


def test_only_the_table_of_features_names_cluster_levels() -> None:
    level = re.compile(
        r"[A-Z]_LEVEL(, \w+)* = \d|(\.active|\.sending|\blevel\)?) [<>]=? (\d|LOWEST)"
    )
    sources = [
        path for folder in ("node", "api", "broker") for path in (ROOT / folder).rglob("*.py")
    ]
    sources.remove(ROOT / "node/protocol/levels.py")  # it defines the levels
    assert [str(path.relative_to(ROOT)) for path in sources if level.search(path.read_text())] == []


def test_every_referenced_document_exists() -> None:
    missing = []
    for page in [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]:
        for name in re.findall(
            r"`((?:docs|tests|node|broker|api|bench|tools)/[\w./-]+\.(?:md|py|json|txt))`",
            page.read_text(),
        ):
            if not (ROOT / name).exists():
                missing.append(f"{page.relative_to(ROOT)} names {name}")
    assert not missing


def test_every_referenced_test_exists() -> None:
    tests = {
        name
        for file in (ROOT / "tests").rglob("test_*.py")
        for name in re.findall(r"def (test_\w+)", file.read_text())
    }
    named = {
        name
        for page in (ROOT / "docs").rglob("*.md")
        for name in re.findall(r"`(test_\w+)`", page.read_text())
    }
    assert named - tests == set()


def test_no_modules_import_each_other_in_a_circle() -> None:
    """Imports inside functions and for type checking count too.
    ``prepare`` raises an error that lists the circle."""
    graph = grimp.build_graph("node", "api", "broker", cache_dir=None)
    TopologicalSorter(
        {each: graph.find_modules_directly_imported_by(each) for each in graph.modules}
    ).prepare()


def test_no_other_package_uses_our_top_level_names() -> None:
    """``node`` and ``api`` are common names, so no other installed package may use them."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    wanted = set(project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"])
    site = next(Path(path) for path in sys.path if path.endswith("site-packages"))
    strangers = {
        path.name
        for path in site.iterdir()
        if path.name in wanted or (path.stem in wanted and path.suffix == ".py")
    }
    assert not strangers


def test_the_everyday_commands_do_not_import_the_nodes_settings() -> None:
    """They would start more slowly."""
    modules = "repo.repositories", "access.tokens", "access.protect"
    commands = ", ".join(f"node.cli.command.{module}" for module in modules)
    run(
        sys.executable,
        "-c",
        f"import sys, {commands}; assert 'node.config' not in sys.modules",
    )
