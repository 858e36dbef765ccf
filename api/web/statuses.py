"""Shows commit statuses on pages. Pages rendered by workers are cached, so they contain
placeholders that this module fills in.

<!--status OID-->       a symbol for the commit's combined status
<!--statuses OID-->     a table with the status that counts for each context
"""

import re

from api.web.page_request import PageRequest, templates
from node.ports.errors import NodeError
from node.service.metadata.statuses import of_commits
from node.service.metadata.summary import Summarizer

_PLACEHOLDER = re.compile(rb"<!--(status|statuses) ([0-9a-f]+)-->")


async def with_statuses(req: PageRequest, html: bytes) -> bytes:
    """Fills in the status placeholders.
    If the statuses cannot be read, the page is shown without them."""
    commits = {oid.decode() for _, oid in _PLACEHOLDER.findall(html)}
    if not commits:
        return html
    try:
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
