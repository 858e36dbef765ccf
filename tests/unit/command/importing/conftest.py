import tempfile

import pytest


@pytest.fixture(autouse=True)
def private_folders(tmp_path, monkeypatch):
    """An import may leave its copy of the source in either of these folders."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
