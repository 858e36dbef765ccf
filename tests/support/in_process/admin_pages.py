"""A site, paths and forms for tests of the administration pages."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from node.config import Issuer
from tests.support.asgi import Answer
from tests.support.in_process.site import Visitor, WebSite, site

ACCOUNTS = "/-/admin/accounts"
GROUPS = "/-/admin/groups"
HOOKS = "/-/admin/webhooks"
SETTINGS = "/ada/web/settings"
BOB = f"{ACCOUNTS}/bob"
ACME = f"{GROUPS}/acme"
TARGET = "https://ci.example.org"
HOOK = {
    "do": "add",
    "name": "ci",
    "url": f"{TARGET}/secret-path",
    "repos": "ada/web, ada/*",
    "format": "slack",
}


@asynccontextmanager
async def admin_site(tmp_path: Path) -> AsyncIterator[WebSite]:
    # No test contacts this issuer.
    corp = Issuer(name="corp", url="http://127.0.0.1:1", audience="gitquorum")
    async with site(tmp_path, hook_targets=(TARGET,), issuers=(corp,)) as made:
        await made.edit({"ada": {"kind": "user"}})
        await made.create("ada/web")
        yield made


async def confirm(visitor: Visitor, path: str, fields: dict[str, str], **more: Any) -> Answer:
    return await visitor.post(path, {**fields, "sure": "yes", "token": visitor.token}, **more)
