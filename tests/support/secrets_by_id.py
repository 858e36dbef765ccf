"""Builds a repository with things that only its members may read, and asks for objects by ID."""

from api.git.pkt import FLUSH_PKT, pkt_lines
from node.protocol.model.names import RepositoryName
from tests.support.asgi import ask
from tests.support.github import WEB
from tests.support.in_process.runtime import OPERATOR, A, stream
from tests.support.values.lfs import file_of


async def fetch(api, *lines, repository=WEB, version=2):
    """Returns the node's answer to a fetch with these lines."""
    if version == 2:
        body = pkt_lines(["command=fetch"]) + b"0001" + pkt_lines([*lines, "done"]) + FLUSH_PKT
    else:
        body = pkt_lines(list(lines)) + FLUSH_PKT + pkt_lines(["done"])
    headers = {
        **api.headers,
        "Content-Type": "application/x-git-upload-pack-request",
        "Git-Protocol": f"version={version}",
    }
    return (await ask(api.app, "POST", f"/{repository}.git/git-upload-pack", body, headers)).body


async def fetches(api, oid, **options):
    return b"PACK" in await fetch(api, f"want {oid}", **options)


async def downloads(api, content, repository=WEB):
    path = f"/{repository}.git/info/lfs/objects/{file_of(content).sha256}"
    return (await ask(api.app, "GET", path, headers=api.headers)).body == content


async def store(here, content):
    """Uploads a large file."""
    register = await here.cluster.read(A, RepositoryName.parse(WEB))
    await here.service.files.upload(register, file_of(content), stream(content), by=OPERATOR)


async def release(api, tag, content, *, draft):
    made = (await api("POST", "releases", {"tag_name": tag, "draft": draft}, 201)).json
    path = f"/api/uploads/repos/{WEB}/releases/{made['id']}/assets?name=app.bin"
    await api("POST", path, content, 201)
    return f"releases/{made['id']}"
