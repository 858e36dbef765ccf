"""What GitHub's answers have in common: accounts, times and pages."""

from datetime import UTC, datetime
from math import ceil
from urllib.parse import parse_qsl, urlencode, urlsplit

NOT_FOUND = 404, {"message": "Not Found"}, {}
START_S = 1_700_000_000


def user(login, number, kind="User"):
    return {"login": login, "id": number, "type": kind}


def time_at(seconds):
    return f"{datetime.fromtimestamp(START_S + seconds, UTC):%Y-%m-%dT%H:%M:%SZ}"


def ms_at(seconds):
    return (START_S + seconds) * 1000


def parts_of(asked):
    """Returns the path below the API, and the query."""
    url = urlsplit(asked.path)
    return url.path.removeprefix("/api/v3"), dict(parse_qsl(url.query))


def page_of(items, query, *, pages_max=300):
    page = int(query.get("page", 1))
    size = min(int(query.get("per_page", 30)), 100)
    if page > pages_max:
        return 422, {"message": "Pagination is limited for this resource."}, {}
    last = ceil(len(items) / size)
    links = (
        f'<http://127.0.0.1/unused?{urlencode(query | {"page": number})}>; rel="{name}"'
        for name, number in (("next", page + 1), ("last", last))
    )
    headers = {"Link": ", ".join(links)} if page < last else {}
    return 200, items[(page - 1) * size : page * size], headers
