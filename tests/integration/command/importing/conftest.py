import tempfile

import pytest

from node.command.repo.importing import repository


@pytest.fixture(autouse=True)
def private_folders(tmp_path, monkeypatch):
    """An import may leave its copy of the source in either of these folders."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))


@pytest.fixture(autouse=True)
def quick_imports(monkeypatch):
    """A busy machine must not change the number of pushes."""
    monkeypatch.setattr(repository, "QUICK_S", 600)
