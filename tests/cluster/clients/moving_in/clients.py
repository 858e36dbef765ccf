"""A person at either server, whose APIs are alike enough for one client."""

import re
from dataclasses import dataclass
from functools import cached_property
from http.cookiejar import CookieJar
from itertools import count
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import urllib3

from tests.support.cluster.harness import git

TIMEOUT_S = 60
PAGE_SIZE = 50
AT_ONCE = 3
"""How many pull requests are played or read side by side."""

_http = urllib3.PoolManager(maxsize=AT_ONCE + 1, timeout=TIMEOUT_S, retries=False)


@dataclass(frozen=True)
class Client:
    url: str
    api: str
    token: str
    """Empty for somebody who has not signed in."""

    @property
    def is_gitea(self):
        return self.api == "/api/v1"

    @property
    def _headers(self):
        return {"Authorization": f"token {self.token}"} if self.token else {}

    def request(self, method, path, body=None, **options):
        url = f"{self.url}{self.api}{path}"
        return _http.request(method, url, json=body, headers=self._headers, **options)

    def page(self, path):
        """Returns a page of the cluster's web UI, after redirects."""
        headers = {"Accept": "text/html", "Cookie": self._cookie}
        redirects = urllib3.Retry(connect=0, read=0, redirect=2)
        answer = _http.request("GET", self.url + path, headers=headers, retries=redirects)
        assert answer.status == 200, (path, answer.status)
        return answer.data.decode()

    @cached_property
    def _cookie(self):
        answer = _http.request(
            "POST",
            f"{self.url}/-/sign-in",
            fields={"token": self.token},
            headers={"Accept": "text/html", "Origin": self.url},
            encode_multipart=False,
        )
        return answer.headers["Set-Cookie"].partition(";")[0]

    def call(self, method, path, /, **body):
        answer = self.request(method, path, body or None)
        assert answer.status < 300, (method, path, answer.status, answer.data)
        return answer.json() if answer.data else None

    def get(self, path):
        return self.call("GET", path)

    def pages(self, path, **query):
        """Returns the items of all pages."""
        items = []
        for page in count(1):
            paging = {"page": page, "limit": PAGE_SIZE, "per_page": PAGE_SIZE}
            found = self.get(f"{path}?{urlencode(query | paging)}")
            items += found
            if len(found) < PAGE_SIZE:
                return items

    def remote(self, repository):
        login = f"x:{self.token}@" if self.token else ""
        return f"{self.url}/{repository}.git".replace("://", f"://{login}")

    def push(self, folder: Path, repository, *arguments, ok=True):
        remote = self.remote(repository)
        return git("push", "--quiet", remote, *arguments, cwd=folder, ok=ok, timeout_s=300)


class Browser:
    """A session in Gitea's pages. Its API can neither reply to a comment nor resolve a thread."""

    def __init__(self, url, name, password):
        self._url = url
        self._opener = build_opener(ProxyHandler({}), HTTPCookieProcessor(CookieJar()))
        self._csrf = ""
        page = self.submit("/user/login", user_name=name, password=password)
        self._csrf = re.search(r"csrfToken: '(.*?)'", page)[1]

    def submit(self, path, /, **fields):
        form = urlencode(fields | {"_csrf": self._csrf}).encode()
        with self._opener.open(self._url + path, form, TIMEOUT_S) as answer:
            return answer.read().decode()
