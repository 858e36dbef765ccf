"""Shows commit statuses on pages. Pages rendered by workers are cached, so they contain
placeholders that this module fills in.

<!--status OID-->       a symbol for the commit's combined status
<!--statuses OID-->     a table with the status that counts for each context
"""

import re

from api.web.page_request import PageRequest, templates
from node.common.ports.errors import NodeError
from node.service.metadata.statuses import of_commits
from node.service.metadata.summary import Summarizer

_PLACEHOLDER = re.compile(rb"<!--(status|statuses) ([0-9a-f]+)-->")


async def with_statuses(req: PageRequest, html: bytes) -> bytes:
    """Fills in the status placeholders.
    If the statuses cannot be read, the page is shown without them."""
    placeholders = _PLACEHOLDER.findall(html)
    commits = {oid.decode() for _, oid in placeholders}
    if not commits:
        return html
    # A pull request's table names its head, which no worker has had to read.
    tables = {oid.decode() for kind, oid in placeholders if kind == b"statuses"}
    try:
        commits -= await req.service.published.withheld(req.register, req.by, tables)
        found = await of_commits(req.service.metadata, req.register, commits)
    except NodeError:
        found = {}
    template = templates().get_template("statuses.html")
    summarize = Summarizer(req.service.access, req.register.repository)

    def rendered(placeholder: re.Match[bytes]) -> bytes:
        commit = placeholder[2].decode()
        if not found.get(commit):
            return b""
        values = {"commit": commit, "summary": summarize(found[commit]), "links": req.links}
        return template.render(table=placeholder[1] == b"statuses", **values).encode()

    return _PLACEHOLDER.sub(rendered, html)
