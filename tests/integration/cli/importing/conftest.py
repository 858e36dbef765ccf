import tempfile

import pytest

from node.cli.importing import repository


@pytest.fixture(autouse=True)
def private_folders(tmp_path, monkeypatch):
    """Uses private cache and temporary folders, because an import may leave its copy of the source
    in either folder."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))


@pytest.fixture(autouse=True)
def quick_imports(monkeypatch):
    """Raises the time limit for quick imports.
    Otherwise a busy machine would change how many pushes an import makes."""
    monkeypatch.setattr(repository, "QUICK_S", 600)
