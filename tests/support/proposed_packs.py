"""Pushes to proposals without running git, and uploads their large files."""

import json

from api.git.pkt import FLUSH_PKT, pkt_lines
from node.protocol.model.ids import ZERO_OID
from tests.support.asgi import ask
from tests.support.github import WEB
from tests.support.values.git import blob, commit, pack_of, tree
from tests.support.values.lfs import file_of


class Known:
    """An object that the repository has, as the builders of packs take it."""

    def __init__(self, oid):
        self.oid = oid
        self.raw = bytes.fromhex(oid)


async def offer(api, topic, tip, pack, repository=WEB):
    """Pushes to a proposal. Returns the refusal, or an empty string."""
    ref = f"refs/for/main/{topic}"
    commands = pkt_lines([f"{ZERO_OID} {tip.oid} {ref}\0report-status push-options"])
    body = commands + FLUSH_PKT + pkt_lines(["force-push"]) + FLUSH_PKT + pack
    headers = api.headers | {"Content-Type": "application/x-git-receive-pack-request"}
    answer = await ask(api.app, "POST", f"/{repository}.git/git-receive-pack", body, headers)
    said = answer.body.decode()
    return "" if f"ok {ref}\n" in said else said


async def propose(api, topic, content, repository=WEB, body=""):
    """Proposes that the repository has only one file."""
    main = await api.get(f"/api/v3/repos/{repository}/git/ref/heads/main")
    file = blob(content)
    root = tree((b"100644", b"added", file))
    tip = commit(root, Known(main["object"]["sha"]), message=f"{topic}\n\n{body}".strip().encode())
    return await offer(api, topic, tip, pack_of(file, root, tip), repository)


async def lfs(api, method, path, body):
    headers = api.headers | {"Content-Type": "application/vnd.git-lfs+json"}
    body = body if isinstance(body, bytes) else json.dumps(body).encode()
    return await ask(api.app, method, f"/{WEB}.git/info/lfs/{path}", body, headers)


async def upload(api, content):
    return await lfs(api, "PUT", f"objects/{file_of(content).sha256}", content)
