"""The part ``pages``: a request with 100 files and 200 comments opens, beside Gitea.

Each round makes a new request with other contents and texts, so a first view finds nothing of it in
a cache. One node takes the writes, and each of the others shows one of the two pages. The time is
that of the whole HTML for the signed-in reviewer, without a conditional request. Each answer must
have every comment, and the diff every file. Three quarters of the comments are on lines.
"""

import re
import statistics
import time
from collections import defaultdict
from collections.abc import Mapping
from http.cookies import SimpleCookie
from itertools import product
from typing import NamedTuple

import urllib3

from bench.pulls.figures import Figure, ratio
from bench.pulls.nodes import await_idle
from bench.pulls.seeds import AUTHOR, REVIEWER
from bench.pulls.servers import GITEA_QUIET_S, QUIET_S, GiteaRepository, Repository, Source
from tests.support.cluster.gitea import gitea
from tests.support.cluster.lab import Lab

FILES = 100
WARM_UP_FILES = 10
FUNCTIONS = 25
"""A file has so many functions, each with six lines."""
CHANGED = (4, 12, 20)
"""The functions in which two lines change."""
RATIO_MAX = 0.5
VIEWS = ("first view", "again")
TABS = {"conversation": "", "files": "/files"}

_REMARK = re.compile(rb"Remark (\d+) ")
_CHANGE = re.compile(rb"revised_(\d+)_")


class Browser:
    """Keeps a session's cookies, and one connection to each server."""

    def __init__(self) -> None:
        self._http = urllib3.PoolManager(retries=False, timeout=120)
        self._cookies = SimpleCookie()

    def sign_in(self, url: str, path: str, fields: Mapping[str, str]) -> None:
        asked = self._send("GET", url + path)
        tokens = re.findall(r'name="(_csrf)" value="([^"]+)"', asked.data.decode())
        answer = self._send("POST", url + path, dict(tokens) | dict(fields), url)
        assert answer.status in (302, 303), (answer.status, answer.data[-2000:])

    def read(self, url: str) -> tuple[float, bytes]:
        """Returns the milliseconds, and the page."""
        time.sleep(QUIET_S)
        began = time.perf_counter()
        page = self.get(url)
        return 1000 * (time.perf_counter() - began), page

    def get(self, url: str) -> bytes:
        answer = self._send("GET", url)
        assert answer.status == 200, (url, answer.status)
        return answer.data

    def _send(
        self, method: str, url: str, fields: Mapping[str, str] | None = None, origin: str = ""
    ) -> urllib3.BaseHTTPResponse:
        headers = {
            "Accept": "text/html",
            "Accept-Encoding": "gzip",
            "Cookie": "; ".join(f"{name}={each.value}" for name, each in self._cookies.items()),
        }
        if fields:
            answer = self._http.request_encode_body(
                method, url, fields, headers | {"Origin": origin}, encode_multipart=False
            )
        else:
            answer = self._http.request(method, url, headers=headers)
        for cookie in answer.headers.getlist("set-cookie"):
            self._cookies.load(cookie)
        return answer


class Site(NamedTuple):
    repository: Repository
    browser: Browser
    urls: Mapping[str, str]
    """The server that shows each tab."""


def pages_against_gitea(cluster: Lab, source: Source, program: str, rounds: int) -> list[Figure]:
    """The first round is a warm-up. It is small, because Gitea needs half a minute for another."""
    sizes = [WARM_UP_FILES, *[FILES] * rounds]
    heads = [_branches(source, number, files) for number, files in enumerate(sizes)]
    writer, *readers = (node.url for node in cluster.nodes)
    tokens = {each: f"{each}-all" for each in (AUTHOR, REVIEWER)}
    ms = defaultdict[tuple[str, str], list[float]](list)
    with gitea(program, admin=True) as server:
        version = urllib3.request("GET", f"{server.url}/api/v1/version").json()["version"]
        urls = dict(zip(TABS, readers, strict=True))
        sites = {
            "ours": Site(Repository([writer], tokens, "pages"), Browser(), urls),
            "theirs": Site(
                GiteaRepository(server, "pages"), Browser(), dict.fromkeys(TABS, server.url)
            ),
        }
        sites["ours"].browser.sign_in(writer, "/-/sign-in", {"token": tokens[REVIEWER]})
        password = {"user_name": REVIEWER, "password": server.password}
        sites["theirs"].browser.sign_in(server.url, "/user/login", password)
        for site in sites.values():
            site.repository.push(source, "main")
            site.repository.push(source, "refs/heads/wide/*")
            site.repository.protect()

        for number, (head, files) in enumerate(zip(heads, sizes, strict=True)):
            paths = {
                name: _discuss(site.repository, number, head, files) for name, site in sites.items()
            }
            time.sleep(GITEA_QUIET_S)
            await_idle(cluster)
            for tab, view in product(TABS, VIEWS):
                for name in sorted(sites, reverse=bool(number % 2)):
                    site = sites[name]
                    took_ms, page = site.browser.read(site.urls[tab] + paths[name] + TABS[tab])
                    _check(tab, page, files)
                    if number:
                        ms[name, f"{tab}, {view}"].append(took_ms)
    return [
        ratio(
            f"{what}, to Gitea {version}",
            statistics.median(ms["ours", what]),
            statistics.median(ms["theirs", what]),
            RATIO_MAX,
        )
        for what in dict.fromkeys(what for _, what in ms)
    ]


def _check(tab: str, page: bytes, files: int) -> None:
    comments = len(set(_REMARK.findall(page)))
    assert comments == (files + files // 2 if tab == "files" else 2 * files), (tab, comments)
    if tab == "files":
        assert len(set(_CHANGE.findall(page))) == files


def _branches(source: Source, round_number: int, files: int) -> str:
    """Makes a base with new files, and a branch that changes them all. Returns the latter's tip."""
    lines = []
    parent = "refs/heads/main^0"
    for side in ("base", "head"):
        branch = f"refs/heads/wide/{side}-{round_number}"
        lines += [
            f"commit {branch}",
            "committer Ada <ada@example.org> 1800000000 +0000\ndata 4\nWork",
            f"from {parent}",
        ]
        for number in range(files):
            text = _module(round_number * FILES + number, is_changed=side == "head")
            lines.append(f"M 644 inline {_path(number)}\ndata {len(text)}\n{text}")
        parent = branch
    source.git("fast-import", stdin="\n".join(lines).encode())
    return source.git("rev-parse", parent).out.strip()


def _path(number: int) -> str:
    return f"shop/part{number % 10}/orders{number}.py"


def _module(number: int, *, is_changed: bool) -> str:
    def function(index: int) -> str:
        name = f"revised_{number}_total" if is_changed and index in CHANGED else "total"
        return (
            f"def price_{number}_{index}(order, rate={index}):\n"
            f'    """Returns the price of an order, with the tax of region {index}."""\n'
            f'    {name} = sum(item["price"] for item in order.items if not item.is_free)\n'
            f"    return round({name} * (100 + rate) / 100, 2)  # in cents\n\n\n"
        )

    return "".join(map(function, range(FUNCTIONS)))


def _discuss(target: Repository, round_number: int, head: str, files: int) -> str:
    """Opens a request and writes two comments for each file. Returns the path of its page."""
    branches = {side: f"wide/{side}-{round_number}" for side in ("base", "head")}
    number = target.call("POST", "pulls", {"title": "Rename the totals", **branches})["number"]
    texts = (
        f"Remark {index} of round {round_number}: is `total` **rounded** before the tax?\n\n"
        "- The invoice shows two digits.\n- See [the rules](https://example.org/tax)."
        for index in range(2 * files)
    )
    for count, function in zip((files, files // 2), CHANGED, strict=False):
        comments = [
            {"path": _path(index), target.line_field: 6 * function + 3, "body": next(texts)}
            for index in range(count)
        ]
        review = {"event": "COMMENT", "commit_id": head, "body": "Read it.", "comments": comments}
        target.call("POST", f"pulls/{number}/reviews", review, REVIEWER)
    for text in texts:
        target.call("POST", f"issues/{number}/comments", {"body": text})
    return f"/{target.name}/{target.page_path}/{number}"
