"""Tells the go command which repository holds an import path (``?go-get=1``).

The answer is built from the address alone. It reveals nothing about private repositories, so it
needs no credentials; git sends credentials when go fetches the module.
"""

from markupsafe import Markup
from starlette.responses import HTMLResponse, Response
from starlette.types import Scope

from api.shared.headers import GUARDS
from api.web.frame import POLICY
from api.web.page_request import PageRequest
from node.protocol.model.names import BadRepositoryName, RepositoryName

_PAGE = Markup(
    '<!doctype html>\n<meta name="go-import" content="{module} git {url}.git">\n'
    "<title>go get {module}</title>\n"
)


def repository_of(scope: Scope) -> RepositoryName | None:
    """Returns the repository that the go command asks for, or ``None`` for any other request."""
    if scope["method"] not in ("GET", "HEAD"):
        return None
    if b"go-get=1" not in scope["query_string"].split(b"&"):
        return None
    try:
        return RepositoryName.parse("/".join(scope["path"].split("/")[1:3]))
    except BadRepositoryName:
        return None


def answer(req: PageRequest, name: RepositoryName) -> Response:
    url = f"{req.site_url}/{name}"
    return HTMLResponse(
        _PAGE.format(module=url.partition("://")[2], url=url),
        200,
        GUARDS | {"content-security-policy": POLICY},
    )
