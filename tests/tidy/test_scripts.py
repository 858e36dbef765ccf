"""Every script has a make target or a test, because a script that nothing runs stops working unnoticed."""

import os
import re
from pathlib import Path

from tests import ROOT

FOLDERS = ("tests", "bench", "tools", "docs")
MAIN = re.compile(r'^if __name__ == "__main__":', re.MULTILINE)


def test_every_script_has_a_make_target_or_a_test():
    assert unused_scripts(ROOT) == []


def test_a_script_is_unused_if_it_is_only_mentioned_or_lends_a_constant(tmp_path):
    script = 'if __name__ == "__main__":\n    pass\n'
    names = ("made", "called", "started", "mentioned", "constant", "package/__main__")
    files = {f"tests/{name}.py": script for name in names} | {
        "Makefile": "made: ## not tests.mentioned\n\t$(PY) -m tests.made\nbench-%:\n\t$(PY) -m bench.$*\nab:\n\t@tools/$@\n",
        "bench/any.py": script,
        "tools/ab": "",
        "tools/a": "",
        "tests/test_it.py": '"""See ``tests.mentioned``."""\nfrom tests.called import run\nfrom tests.constant import LIMIT\n'
        'run("-m", "tests.started")\n',
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755 if name.startswith("tools/") else 0o644)
    assert unused_scripts(tmp_path) == ["tests/constant.py", "tests/mentioned.py", "tests/package/__main__.py", "tools/a"]


def unused_scripts(root: Path) -> list[str]:
    files = [path for folder in FOLDERS for path in (root / folder).rglob("*") if path.is_file()]
    sources = {path: path.read_text() for path in files if path.suffix == ".py"}
    scripts = [path for path in files if path.name == "__main__.py" or MAIN.search(sources.get(path, "")) or _executable(path)]
    commands = _commands((root / "Makefile").read_text())
    code = "\n".join(text for path, text in sources.items() if path != Path(__file__))
    tests = "\n".join(text for path, text in sources.items() if path.name.startswith("test_") and path != Path(__file__))
    relative = sorted(path.relative_to(root) for path in scripts)
    return [str(each) for each in relative if not (_made(each, commands) or _started(each, code) or _called(each, tests))]


def _executable(path: Path) -> bool:
    return not path.suffix and os.access(path, os.X_OK)


def _commands(makefile: str) -> set[str]:
    """Returns the words of all recipes, with ``$@`` replaced by each target of the rule."""
    words, targets = set(), []
    for line in makefile.splitlines():
        if line.startswith("\t"):
            words |= {word.lstrip("@").replace("$@", target) for word in line.split() for target in targets}
        else:
            targets = line.partition(":")[0].split()
    return words


def _module(script: Path) -> str:
    return ".".join(script.with_suffix("").parts).removesuffix(".__main__")


def _made(script: Path, commands: set[str]) -> bool:
    """Whether a recipe names the script's path or module, where the stem of a pattern rule stands for any name."""
    patterns = "|".join(re.escape(word).replace(re.escape("$*"), r"\w+") for word in commands)
    return any(re.fullmatch(patterns, name) for name in (str(script), _module(script)))


def _started(script: Path, code: str) -> bool:
    """Whether a test or a harness has the script's path, module or file name as a string, in order to start it."""
    return any(f'"{name}"' in code for name in {str(script), _module(script), script.name} - {"__main__.py", script.stem})


def _called(script: Path, tests: str) -> bool:
    """Whether a test imports the script, or more than constants from it."""
    package, _, name = _module(script).rpartition(".")
    whole = rf"from {re.escape(package)} import [\w, ]*\b{name}\b"
    parts = rf"from {re.escape(_module(script))}(\.\w+)? import (\([^)]*|.*)[a-z]"
    return script.suffix == ".py" and bool(re.search(f"^({whole}|{parts})", tests, re.MULTILINE))
