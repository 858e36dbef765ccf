"""The refs of an incomplete repository can be listed page by page."""

from node.cli.client.rest import get
from node.protocol.model.names import INCOMPLETE_PREFIXES
from tests.support.in_process.operated import operated


def test_the_link_to_the_next_page_of_an_incomplete_repository_can_be_followed(tmp_path):
    with operated(tmp_path) as node:
        node.do("POST", "/repos", {"repo_id": "acme/web"})
        marker = f"main:{INCOMPLETE_PREFIXES[0]}import/piece"
        node.git("push", node.remote("acme/web"), "main", marker, cwd=node.server.work())
        first = get(node.url, "/repos/acme/web/refs?limit=1&incomplete=true")
        link = first.link.removeprefix("<").partition(">")[0]
        second = get(node.url, link[link.index("/repos/") :])
        assert second.status == 200
