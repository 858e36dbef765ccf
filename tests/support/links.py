"""Follows the links that a cluster gives out, in its pages, its APIs and its headers.

``python3 links.py CA_FILE URL REPOSITORY HOST…`` reads a token, and prints the result as JSON. It
needs only the standard library, so that it also runs on the tests' hosts.
"""

import json
import re
import ssl
import sys
from collections import Counter, deque
from contextlib import closing
from html import unescape
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import urlencode, urljoin, urlsplit

TIMEOUT_S = 60
ALIKE_MAX = 2
"""How many links are followed among those that differ only in numbers and in a query's values."""
MANUAL = "/-/help/"
"""The manual's examples have the same host names as the tests' machines, but are not links."""

_ABSOLUTE = re.compile(r"""(?:https?|ssh)://[\w@.:-]+[\w/.:@%?&=+~-]*""", re.ASCII)
_LINKED = re.compile(r'(?:href|src)="(https?://[^"#\s]*)')
_RELATIVE = re.compile(r'(?:href|src)="(/[^"#\s]*)')


def follow_links(url, repository, token, other_hosts=(), ca_file=None):
    """Returns the status of each link that was followed, and the hosts of all links.
    Only the cluster itself and ``other_hosts`` are contacted. A status of 0 means no answer."""
    context = ssl.create_default_context(cafile=ca_file)
    form = {
        "Content-Type": "application/x-www-form-urlencoded",
        "Origin": url,
        "Accept": "text/html",
    }
    signed_in, page = _request(f"{url}/-/sign-in", form, context, urlencode({"token": token}))
    assert signed_in.status == 303, page
    as_browser = {"Cookie": signed_in.headers["Set-Cookie"].split(";")[0], "Accept": "text/html"}
    as_program = {"Authorization": f"Bearer {token}"}

    api = f"/api/v3/repos/{repository}"
    calls = ("/api/v3/", api, f"{api}/releases", f"{api}/commits", f"/repos/{repository}", "/-/ssh")
    due = deque((url + path, as_program) for path in calls)
    due += ((url + path, as_browser) for path in (f"/{repository}", f"/{repository}?go-get=1", "/"))
    allowed = {urlsplit(url).netloc, *other_hosts}
    statuses = {}
    hosts = set()
    alike = Counter()
    while due:
        link, headers = due.popleft()
        parts = urlsplit(link)
        hosts.add(parts.hostname or "")
        kind = re.sub(r"[0-9a-f]{7,}|[0-9]+|=[^&]*", "", f"{parts.path}?{parts.query}")
        is_known = link in statuses or alike[parts.netloc, kind] >= ALIKE_MAX
        if is_known or parts.scheme == "ssh" or parts.netloc not in allowed:
            continue
        alike[parts.netloc, kind] += 1
        try:
            answer, text = _request(link, headers, context)
        except OSError:
            statuses[link] = 0
            continue
        statuses[link] = answer.status
        absolute = _LINKED if parts.path.startswith(MANUAL) else _ABSOLUTE
        for found in (*absolute.findall(text), *_RELATIVE.findall(text)):
            due.append((urljoin(link, found), as_program if "/api/" in found else as_browser))
    return {"statuses": statuses, "hosts": sorted(hosts)}


def _request(url, headers, context, body=None):
    """Returns the answer, and the text of its headers and its body."""
    parts = urlsplit(url)
    if parts.scheme == "https":
        connection = HTTPSConnection(parts.netloc, timeout=TIMEOUT_S, context=context)
    else:
        connection = HTTPConnection(parts.netloc, timeout=TIMEOUT_S)
    with closing(connection):
        target = parts._replace(scheme="", netloc="").geturl() or "/"
        connection.request("POST" if body else "GET", target, body, headers)
        answer = connection.getresponse()
        is_text = answer.headers.get_content_subtype().endswith(("html", "json", "xml"))
        content = answer.read().decode(errors="replace") if is_text else ""
    return answer, f"{answer.headers}{unescape(content)}"


if __name__ == "__main__":
    ca_file, url, repository, *other_hosts = sys.argv[1:]
    json.dump(follow_links(url, repository, input(), other_hosts, ca_file), sys.stdout)
