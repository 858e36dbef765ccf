"""Tests how ``repo import --all`` reads the APIs of GitHub, Gitea and GitLab, using mock servers on
loopback."""

import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from node.cli.client.errors import CommandError, Exit
from node.cli.client.git import settings_environment
from node.cli.importing.hosts.api import TRIES, SourceApi
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import GITEA, GITHUB, GITLAB, Host, find, hosts_for
from node.cli.importing.hosts.owner import git_settings
from node.cli.importing.hosts.plan import Naming, check_names
from node.cli.importing.source import Remote
from tests.support.cluster.harness import git
from tests.support.fakes.canned_server import Server, answering
from tests.support.fakes.command_cluster import Recorder
from tests.support.fakes.source_host import Waits

GITHUB_QUERY = "per_page=100&sort=created&direction=asc"
GITLAB_QUERY = "per_page=100&order_by=id&sort=asc"
GITEA_LIST = "GET /api/v1/orgs/acme/repos?limit=50"
NOON = {"Date": "Thu, 01 Jan 2026 12:00:00 GMT"}
NOON_S = 1_767_268_800


@pytest.fixture
def host() -> Iterator[Server]:
    with answering(Server(otherwise=lambda _: (404, {"message": "Not Found"}, {}))) as server:
        yield server


def named(*paths: str, field: str = "full_name") -> list[dict[str, Any]]:
    return [{field: path, "description": None} for path in paths]


def listed(url: str, token: str = "secret") -> tuple[str, list[str]]:
    found, repositories = find(SourceApi(token, Recorder(), Waits()), hosts_for(url), Recorder())
    return found.product, [
        found.clone_url(each.path).removeprefix(found.web) for each in repositories
    ]


def test_a_github_organization_is_listed_page_by_page(host: Server) -> None:
    link = (
        f'<{host.url}/api/v3/organizations/7/repos?page=2>; rel="next", <{host.url}/x?page=2>; '
        'rel="last"'
    )
    host.answer(
        f"GET /api/v3/orgs/acme/repos?{GITHUB_QUERY}", 200, named("Acme/b", "Acme/a"), Link=link
    )
    host.answer(
        "GET /api/v3/orgs/acme/repos?page=2",
        200,
        named("Acme/a", "Acme/c"),
        Link='</x?page=1>; rel="prev"',
    )
    assert listed(f"{host.url}/acme/") == (GITHUB, ["/Acme/a.git", "/Acme/b.git", "/Acme/c.git"])
    assert {each.headers["Authorization"] for each in host.asked} == {"Bearer secret"}


def test_private_github_repositories_are_listed_if_a_token_is_given(host: Server) -> None:
    host.answer(f"GET /api/v3/users/ada/repos?{GITHUB_QUERY}", 200, named("ada/open"))
    private = (
        f"GET /api/v3/user/repos?{GITHUB_QUERY}&visibility=private&affiliation=owner,collaborator"
    )
    host.answer(private, 200, named("ada/closed", "adam/shared"))
    assert listed(f"{host.url}/ada") == (GITHUB, ["/ada/closed.git", "/ada/open.git"])
    assert listed(f"{host.url}/ada", token="") == (GITHUB, ["/ada/open.git"])


def test_a_listing_fails_if_the_organization_api_returns_403(host: Server) -> None:
    host.answer(
        f"GET /api/v3/orgs/acme/repos?{GITHUB_QUERY}", 403, {"message": "protected by SAML"}
    )
    host.answer(f"GET /api/v3/users/acme/repos?{GITHUB_QUERY}", 200, named("acme/open"))
    with pytest.raises(CommandError, match=r"403 \(protected by SAML\).*check the token"):
        listed(f"{host.url}/acme")


def test_a_gitea_listing_continues_after_an_empty_page(host: Server) -> None:
    host.answer(
        "GET /git/api/v1/users/ada/repos?limit=50",
        200,
        [],
        Link='</ignored?limit=50&page=2>; rel="next"',
    )
    host.answer("GET /git/api/v1/users/ada/repos?limit=50&page=2", 200, named("ada/web"))
    assert listed(f"{host.url}/git/ada") == (GITEA, ["/ada/web.git"])


@pytest.mark.parametrize(
    ("path", "asked", "project"),
    [
        (
            "acme/tools",
            f"groups/acme%2Ftools/projects?{GITLAB_QUERY}&include_subgroups=true&with_shared=false",
            "acme/tools/a/b",
        ),
        (
            "groups/acme",
            f"groups/acme/projects?{GITLAB_QUERY}&include_subgroups=true&with_shared=false",
            "acme/web",
        ),
        ("ada", f"users/ada/projects?{GITLAB_QUERY}", "ada/web"),
    ],
)
def test_gitlab_projects_are_listed_for_groups_subgroups_and_users(
    host: Server, path: str, asked: str, project: str
) -> None:
    host.answer(f"GET /api/v4/{asked}", 200, named(project, field="path_with_namespace"))
    assert listed(f"{host.url}/{path}") == (GITLAB, [f"/{project}.git"])


def test_links_and_redirects_never_leak_the_token_to_another_server(host: Server) -> None:
    with answering(Server(otherwise=lambda _: (200, [], {}))) as other:
        host.answer(
            GITEA_LIST, 200, named("acme/a"), Link=f'<{other.url}/repos?page=2>; rel="next"'
        )
        host.answer("GET /api/v1/orgs/acme/repos?page=2", 302, {}, Location=f"{other.url}/repos")
        with pytest.raises(CommandError, match="a redirect to "):
            listed(f"{host.url}/acme")
        assert other.asked == []


@pytest.mark.parametrize(
    ("status", "body", "headers", "said"),
    [
        (200, [{"name": "web"}], {}, "not a list of repositories"),
        (200, b'[{"full_name": "acme/a"', {}, "is incomplete; try again later"),
        (200, [], {"Link": '</?limit=50>; rel="next"'}, "has not ended"),
        (200, b"<html>Sign in</html>", {}, "no GitHub, Gitea or GitLab at .* lists the owner acme"),
        (401, {"message": "bad token"}, {}, "bad token.*GITQUORUM_SOURCE_TOKEN"),
    ],
)
def test_an_invalid_listing_is_an_error(
    host: Server, status: int, body: Any, headers: dict[str, str], said: str
) -> None:
    host.answer(GITEA_LIST, status, body, **headers)
    with pytest.raises(CommandError, match=said):
        listed(f"{host.url}/acme")


@pytest.mark.parametrize(
    ("status", "message", "headers", "seconds"),
    [
        (
            403,
            "",
            {"x-ratelimit-remaining": "0", "x-ratelimit-reset": str(NOON_S + 900), **NOON},
            [901, 901],
        ),
        (403, "You have exceeded a secondary rate limit", {"retry-after": "30"}, [30, 30]),
        (
            403,
            "You have exceeded a secondary rate limit",
            {"x-ratelimit-remaining": "7"},
            [60, 120],
        ),
        (
            429,
            "",
            {"RateLimit-Remaining": "0", "RateLimit-Reset": str(NOON_S + 20), **NOON},
            [21, 21],
        ),
        (429, "", {"Retry-After": "Thu, 01 Jan 2026 12:00:09 GMT", **NOON}, [10, 10]),
        (429, "", {}, [60, 120]),
        (502, "", {}, [1, 2]),
    ],
)
def test_a_rate_limited_request_is_retried_after_the_requested_delay(
    host: Server,
    monkeypatch: pytest.MonkeyPatch,
    status: int,
    message: str,
    headers: dict[str, str],
    seconds: list[int],
) -> None:
    monkeypatch.setattr(
        "http.server.BaseHTTPRequestHandler.date_time_string", lambda _: NOON["Date"]
    )
    host.otherwise = lambda _: (
        (status, {"message": message}, headers) if len(host.asked) < 3 else (200, [], {})
    )
    waits = Waits()
    assert SourceApi("", Recorder(), waits).get(host.url).status == 200
    assert waits.seconds == seconds


@pytest.mark.parametrize(
    ("errors", "headers", "seconds"),
    [
        ([{"type": "RATE_LIMITED"}], {"x-ratelimit-remaining": "4"}, [901]),
        ([{"type": "RATE_LIMIT"}], {"x-ratelimit-remaining": "0"}, [901]),
        ([{"message": "Slow down"}], {"retry-after": "30"}, [30]),
        ([{"type": "NOT_FOUND"}], {"x-ratelimit-remaining": "0"}, []),
        (None, {"x-ratelimit-remaining": "0"}, []),
    ],
)
def test_graphql_is_asked_again_after_a_rate_limit_that_has_status_200(
    host: Server,
    monkeypatch: pytest.MonkeyPatch,
    errors: object,
    headers: dict[str, str],
    seconds: list[int],
) -> None:
    monkeypatch.setattr(
        "http.server.BaseHTTPRequestHandler.date_time_string", lambda _: NOON["Date"]
    )
    limited = 200, {"errors": errors}, {**headers, "x-ratelimit-reset": str(NOON_S + 900)}
    host.otherwise = lambda _: limited if len(host.asked) == 1 else (200, {"data": {}}, {})
    waits = Waits()
    assert SourceApi("secret", Recorder(), waits).query(host.url, {}).status == 200
    assert waits.seconds == seconds


@pytest.mark.parametrize(
    "headers", [{}, {"Content-Length": "99"}, {"Transfer-Encoding": "chunked"}]
)
def test_a_truncated_answer_is_requested_again(host: Server, headers: dict[str, str]) -> None:
    host.otherwise = lambda _: (200, b"[1, ", headers) if len(host.asked) < 3 else (200, [1, 2], {})
    waits = Waits()
    assert SourceApi("", Recorder(), waits).get(host.url).body == b"[1, 2]"
    assert waits.seconds == [1, 2]


@pytest.mark.parametrize(
    ("listens", "said"), [(False, "nothing listens there"), (True, "timed out")]
)
def test_a_connection_error_is_retried_a_limited_number_of_times(
    monkeypatch: pytest.MonkeyPatch, said: str, *, listens: bool
) -> None:
    monkeypatch.setattr("node.cli.importing.hosts.api.TIMEOUT_S", 0.02 if listens else 60)
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        if listens:
            silent.listen()
        waits = Waits()
        with pytest.raises(CommandError, match=f"{said}; try again later"):
            SourceApi("", Recorder(), waits).get(f"http://127.0.0.1:{silent.getsockname()[1]}")
    assert waits.seconds == [1, 2, 4, 8, 16]


@pytest.mark.parametrize(("budget_s", "seconds"), [(120, [1, 2, 4, 8, 16]), (0, [])])
def test_only_one_request_waits_for_a_source_that_is_down(
    host: Server, monkeypatch: pytest.MonkeyPatch, budget_s: int, seconds: list[int]
) -> None:
    monkeypatch.setattr("node.cli.importing.hosts.api.OUTAGE_S_MAX", budget_s)
    waits = Waits()
    api = SourceApi("", Recorder(), waits)
    host.otherwise = lambda asked: (503 if asked.path == "/broken" else 200, [], {})
    api.get(host.url)
    with pytest.raises(CommandError, match=r"^\S+/broken returned HTTP 503"):
        api.get(f"{host.url}/broken")
    assert api.get(host.url).status == 200

    waits.seconds.clear()
    host.otherwise = lambda _: (503, [], {})
    for path in ("first", "second"):
        with pytest.raises(CommandError, match="the source is down") as raised:
            api.get(f"{host.url}/{path}")
        assert raised.value.code == Exit.UNAVAILABLE
    assert waits.seconds == seconds


@pytest.mark.parametrize(("after", "requests"), [("1", TRIES), ("86400", 1)])
def test_a_long_lasting_rate_limit_is_an_error(host: Server, after: str, requests: int) -> None:
    host.answer("GET /", 429, {}, **{"Retry-After": after})
    with pytest.raises(CommandError, match="try again later") as raised:
        SourceApi("", Recorder(), Waits()).get(host.url)
    assert raised.value.code == Exit.UNAVAILABLE
    assert len(host.asked) == requests


@pytest.mark.parametrize(
    ("status", "kind", "allowed"),
    [
        (200, "application/x-git-upload-pack-advertisement", True),
        (200, "text/html", False),
        (401, "text/plain", False),
    ],
)
def test_a_source_counts_as_public_only_if_an_anonymous_git_request_succeeds(
    host: Server, status: int, kind: str, *, allowed: bool
) -> None:
    host.answer(
        "GET /acme/a.git/info/refs?service=git-upload-pack", status, b"", **{"Content-Type": kind}
    )
    assert (
        SourceApi("secret", Recorder(), Waits()).allows_anonymous_clone(f"{host.url}/acme/a.git")
        is allowed
    )
    assert "Authorization" not in host.asked[0].headers


@pytest.mark.parametrize(
    "url",
    [
        "https://github.com/acme",
        "github.com/acme/",
        "https://www.github.com/orgs/acme/repositories",
    ],
)
def test_github_com_is_queried_at_its_separate_api_host(url: str) -> None:
    assert hosts_for(url) == [Host(GITHUB, "https://github.com", "https://api.github.com", "acme")]


@pytest.mark.parametrize(
    "url",
    [
        "https://github.com",
        "https://github.com/acme/web",
        "git@github.com:acme",
        "https://x:secret@h/acme",
        "./acme",
        "",
    ],
)
def test_a_url_without_an_owner_is_refused_and_not_echoed_in_the_error(url: str) -> None:
    with pytest.raises(CommandError, match="of an owner") as raised:
        hosts_for(url)
    assert raised.value.code == Exit.USAGE
    assert "secret" not in str(raised.value)


def test_an_import_plan_refuses_invalid_or_colliding_names() -> None:
    paths = [
        "acme/tools/lint",
        "acme/a/b",
        "acme/A-b",
        "acme/-x",
        f"acme/{'x' * 101}",
        "acme/yarn.lock",
    ]
    naming = Naming(Host(GITLAB, "https://h", "https://h/api/v4", "acme"), "team", ["OLD/*"])
    moves = [
        naming.move(HostedRepository(path))
        for path in [*paths, "acme/old/x", "acme/old-x", "acme/tools-lint.wiki"]
    ]
    moves.append(naming.move(HostedRepository("acme/tools/lint.wiki"), wiki_of=moves[0]))
    check_names(moves)
    assert [move.result for move in moves] == [
        "waiting",
        *["refused"] * 5,
        "excluded",
        "waiting",
        "waiting",
        "refused",
    ]
    assert moves[0].name == "team/tools-lint"
    assert moves[1].problem == (
        "acme/A-b would get the same name; rename it at the source, or add --exclude acme/a/b and "
        "copy its Git data with: gitquorum repo import https://h/acme/a/b.git team/NAME"
    )


def test_git_sends_the_token_only_to_the_source_server(tmp_path: Path) -> None:
    settings = settings_environment(
        git_settings(Host(GITEA, "https://127.0.0.1:1/git", "", "acme")), {}
    )

    def password_for(url: str) -> str:
        asked = f"url={url}\n".encode()
        token = "\ufeffs$c\\nr%s\r\n"
        ran = git(
            "credential",
            "fill",
            cwd=tmp_path,
            ok=False,
            stdin=asked,
            GITQUORUM_SOURCE_TOKEN=token,
            **settings,
        )
        return ran.out.partition("password=")[2]

    assert password_for("https://127.0.0.1:1/git/acme/a.git") == "s$c\\nr%s\n"
    assert (
        password_for("https://127.0.0.1:2/git/acme/a.git")
        == password_for("http://127.0.0.1:1/git/acme/a.git")
        == ""
    )


def test_the_ca_of_a_login_takes_precedence_over_the_environment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("GIT_SSL_CAINFO", "other.pem")
    shows = "-c", "alias.ca=!echo $GIT_SSL_CAINFO"
    assert Remote("").git("ca", options=shows) == "other.pem\n"
    assert (
        Remote("", [("http.https://127.0.0.1:1.sslCAInfo", "login.pem")]).git("ca", options=shows)
        == "\n"
    )
