"""An import reads the settings of an existing repository from its record."""

from node.cli.importing.settings import visibility_of
from tests.support.in_process.operated import operated


def test_the_names_of_tokens_do_not_affect_the_visibility(tmp_path):
    with operated(tmp_path) as node:
        node.do("POST", "/repos", {"repo_id": "acme/web"})
        for name in ("all", "everybody"):
            node.do("POST", "/tokens", {"for": "acme/web", "name": name, "may": "read"})
            assert visibility_of(node.url, "acme/web") == "private"
        for visibility in ("internal", "public"):
            node.do("PATCH", "/access", {"acme/web": {visibility: True}})
            assert visibility_of(node.url, "acme/web") == visibility
