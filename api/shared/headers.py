"""The headers that protect pages and downloads in a browser."""

from api.etags import REVALIDATE
from api.shared.request import ClientRequest

GUARDS = {
    "x-content-type-options": "nosniff",
    # With no-referrer, browsers would send "Origin: null", and every form would fail.
    "referrer-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "cache-control": REVALIDATE,
}


def caching(req: ClientRequest) -> dict[str, str]:
    """Returns the header that says whether a browser may store what it shows in a tab. It may store
    the answer to a form, because Back would otherwise offer to send that form again."""
    is_visit = req.request.method != "POST" and "text/html" in req.request.headers.get("accept", "")
    return {"cache-control": "no-store" if is_visit and req.has_session else REVALIDATE}
