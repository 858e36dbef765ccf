"""Follows the links of a node's pages, and reports dead links, missing anchors and server errors.

    GITQUORUM_TOKEN=gqt_… python -m tests.longruns.crawl http://127.0.0.1:3001 acme/web --pages 500

It requests only addresses of the given node, one at a time. Each kind of page gets an equal share
of the requests, so a long history does not crowd out the files.
"""

import argparse
import asyncio
import os
import re
import sys
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field
from html import unescape
from urllib.parse import unquote, urldefrag, urljoin, urlsplit

import aiohttp
from yarl import URL

BODY_BYTES_MAX = 16 * 1024**2
ARCHIVES_MAX = 5
ALIVE = {200, 301, 302, 303, 422}
"""Status 422 means that a page is too large to show.
The response then suggests a git command instead."""

_LINK = re.compile(r'<\w+ [^<>]*?\b(?:href|src|action)="([^"]*)"')
_ID = re.compile(r'<\w+ [^<>]*?\bid="([^"]*)"')


@dataclass
class Report:
    statuses: dict = field(default_factory=dict)
    problems: list = field(default_factory=list)


async def crawl(url, repository, token="", pages_max=500):
    """``url`` is the node's address, with the path of ``public_url`` if it has one."""
    origin = str(URL(url).origin())
    start = f"{url}/{repository}"
    report = Report()
    sources = {start: "the start"}
    turns = Counter()
    queues = defaultdict(deque, {"": deque([start])})
    async with aiohttp.ClientSession(
        headers={"Accept": "text/html,*/*"}, cookie_jar=aiohttp.CookieJar(unsafe=True)
    ) as session:
        if token:
            form = session.post(
                f"{url}/-/sign-in",
                data={"token": token},
                headers={"Origin": origin},
                allow_redirects=False,
            )
            async with form as answer:
                assert answer.status == 303, f"the sign-in was answered with {answer.status}"
        while len(report.statuses) < pages_max:
            kinds = [kind for kind in queues if queues[kind]]
            if not kinds:
                break
            kind = min(kinds, key=turns.__getitem__)
            turns[kind] += 1
            page = queues[kind].popleft()
            if kind.startswith("archive") and turns[kind] > ARCHIVES_MAX:
                continue
            status, links, ids = await _get(session, page)
            report.statuses[page] = status
            if status not in ALIVE and (token or status != 401):
                report.problems.append(f"{status} for {page}, linked from {sources[page]}")
            for link in links:
                if link.startswith("#"):
                    if unquote(link[1:]) not in ids:
                        report.problems.append(f"{page} has no anchor {link}")
                    continue
                target = urldefrag(urljoin(page, link)).url
                if (
                    target in sources
                    or not target.startswith(f"{origin}/")
                    or target.endswith("/-/sign-out")
                ):
                    continue
                sources[target] = page
                if not target.startswith(f"{url}/"):
                    report.problems.append(f"{page} links to {target}, outside {url}")
                elif target.startswith((f"{start}/", f"{url}/-/")) or page.startswith(start):
                    queues[_kind(target.removeprefix(start))].append(target)
    return report


def _kind(address):
    parts = urlsplit(address)
    return parts.path.split("/")[min(1, len(parts.path))] + ("?" if parts.query else "")


async def _get(session, page):
    """Returns the status, links and ids of a page."""
    async with session.get(
        URL(page, encoded=True), allow_redirects=False, timeout=aiohttp.ClientTimeout(60)
    ) as answer:
        body = bytearray()
        while len(body) < BODY_BYTES_MAX:
            piece = await answer.content.readany()
            if not piece:
                break
            body += piece
        html = body.decode() if answer.content_type == "text/html" else ""
        links = [*map(unescape, _LINK.findall(html)), *answer.headers.getall("location", ())]
        return answer.status, links, set(map(unescape, _ID.findall(html)))


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("url")
    parser.add_argument("repository")
    parser.add_argument("--pages", type=int, default=500, help="stop after this many requests")
    given = parser.parse_args()
    report = asyncio.run(
        crawl(
            given.url.rstrip("/"),
            given.repository,
            os.environ.get("GITQUORUM_TOKEN", ""),
            given.pages,
        )
    )
    summary = (
        f"{given.repository}: statuses {dict(Counter(report.statuses.values()))}, "
        f"{len(report.problems)} problems"
    )
    sys.stdout.write("\n".join([*report.problems, summary, ""]))
    return bool(report.problems)


if __name__ == "__main__":
    sys.exit(main())
