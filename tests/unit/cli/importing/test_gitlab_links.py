"""The links to a release's files on GitLab, as its own tools write them."""

import pytest

from node.cli.importing.hosts.api import Response
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import GITLAB, Host
from node.cli.importing.hosts.releases.gitlab import releases

HOST = "https://git.example.org"
UPLOAD = f"uploads/{'0f' * 16}/app.zip"
PACKAGE = "packages/generic/app/1.0/app.zip"


class Api:
    """Lists one release with one link, and no packages."""

    def __init__(self, link):
        self._body = (
            b'[{"tag_name": "v1", "assets": {"links": [{"name": "app", "url": "%b"}]}}]'
            % link.encode()
        )

    def items(self, first, shape, what):
        return Response("", 200, {}, self._body).decoded(list[shape], what)

    def get(self, url):
        return Response(url, 404, {}, b"")


def fetched(link, web=HOST):
    """Returns what is requested for the link, below the API of the project ``acme/web.js``."""
    host = Host(GITLAB, web, f"{web}/api/v4", "acme")
    project = HostedRepository(path_with_namespace="acme/web.js", id=7)
    (release,) = releases(Api(link), host, project, None)
    assert len(release.files) + len(release.links) == 1
    return (
        release.files[0].url.removeprefix(f"{web}/api/v4/projects/acme%2Fweb.js/")
        if release.files
        else None
    )


@pytest.mark.parametrize(
    ("link", "path"),
    [
        (f"{HOST}/-/project/7/{UPLOAD}", UPLOAD),  # glab and semantic-release
        (f"{HOST}/acme/web.js/{UPLOAD}", UPLOAD),  # the same, before GitLab 17
        (f"{HOST}//-/project/7/{UPLOAD}", UPLOAD),  # GoReleaser
        # Glab and GoReleaser.
        (f"{HOST}/api/v4/projects/acme%2Fweb%2Ejs/packages/generic/app/1%2E0/app%2Ezip", PACKAGE),
        (f"{HOST}/api/v4/projects/acme%2Fweb.js/{PACKAGE}", PACKAGE),  # semantic-release
        # A job's variables, passed to release-cli.
        (f"{HOST}:443/api/v4/projects/7/{PACKAGE}", PACKAGE),
        (f"{HOST}:8443/-/project/7/{UPLOAD}", None),
        (f"{HOST}.example.com/-/project/7/{UPLOAD}", None),
        (f"{HOST}@example.com/-/project/7/{UPLOAD}", None),
        (f"{HOST}//-/project/8/{UPLOAD}", None),
        (f"{HOST}/api/v4/projects/acme%2Fweb%2Ejs%2Fother/{PACKAGE}", None),
        (f"{HOST}/api/v4/projects/7/packages/generic/a/1/..%2F..%2F..%2F..%2Fvariables", None),
    ],
)
def test_a_link_is_a_file_in_every_spelling_but_only_of_the_same_project(link, path):
    assert fetched(link) == path


@pytest.mark.parametrize("prefix", ["", "/gitlab", "/gitlab/", "/gitlab//gitlab"])
def test_the_path_below_which_gitlab_runs_may_be_missing_or_doubled(prefix):
    assert fetched(f"{HOST}{prefix}/-/project/7/{UPLOAD}", f"{HOST}/gitlab") == UPLOAD
