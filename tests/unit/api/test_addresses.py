"""Tests which spellings of a path are served as another one."""

import pytest

from api.addresses import canonical_path


@pytest.mark.parametrize("name", ["acme/web", "acme/web.js", "api/v3", "api/uploads"])
@pytest.mark.parametrize(
    "rest", ["info/refs", "git-upload-pack", "git-receive-pack", "info/lfs/objects/batch"]
)
def test_the_url_of_a_repository_may_omit_its_suffix(name, rest):
    full = f"/{name}.git/{rest}"
    assert canonical_path(f"/{name}/{rest}") == full
    assert canonical_path(full) == full


@pytest.mark.parametrize(
    "path",
    [
        "/repos/acme/git-upload-pack",
        "/repos/acme/info/refs",
        "/-/sign-in/git-upload-pack",
        "/acme/web/raw/main/info/refs",
        "/api/uploads/releases",
        "/api/uploads/repos/acme/web/hooks",
    ],
)
def test_the_paths_of_rest_and_of_pages_keep_their_meaning(path):
    assert canonical_path(path) == path
