"""Commits and clones large files with the real git-lfs."""

from pathlib import Path

from tests.support.cluster.harness import Work, git
from tests.support.values.lfs import FILTER
from tests.support.values.ssh import need


def track(work: Work, **files: bytes) -> None:
    need("git-lfs")
    work.git("lfs", "install", "--local")
    work.git("lfs", "track", "*.psd")
    for name, content in files.items():
        (work.path / f"{name}.psd").write_bytes(content)
    work.git("add", ".")
    work.git("commit", "-q", "-m", "large")


def cloned(url: str, path: Path) -> Work:
    git("clone", "-q", url, str(path), cwd=path.parent, **FILTER)
    return Work(path)
