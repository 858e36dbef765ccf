"""When git pushes or fetches with a repository's former name, the user is told where the repository
is now."""

import pytest

from api.git.moved import NoticeInserter
from api.git.pkt import FLUSH_PKT, pkt
from api.server.limits import Limits
from node.service.records.access_edits import TokenRequest
from tests.support.in_process.front_end import serving
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.ssh_listener import ssh_site
from tests.support.values.ssh import need

PACK = pkt(b"\x01PACK and objects") + FLUSH_PKT


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (pkt(b"NAK\n"), pkt(b"\x02Counting\r") + PACK),
        (
            pkt(b"\x01acknowledgments\n") + pkt(b"\x01ready\n") + b"0001" + pkt(b"\x01packfile\n"),
            PACK,
        ),
        (pkt(b"\x01acknowledgments\n") + pkt(b"\x01NAK\n") + FLUSH_PKT, b""),
        (pkt(b"NAK\n") + b"PACK without side-bands", b""),
    ],
)
def test_the_rename_notice_precedes_the_pack_for_any_chunk_size(
    before: bytes, after: bytes
) -> None:
    answer = before + after
    for size in range(1, len(answer) + 1):
        inserter = NoticeInserter("moved")
        pieces = (answer[at : at + size] for at in range(0, len(answer), size))
        sent = (
            b"".join(inserter.feed(piece) if inserter.pending else piece for piece in pieces)
            + inserter.held
        )
        assert sent == before + (pkt(b"\x02moved\n") if after else b"") + after


@pytest.mark.slow
async def test_git_shows_the_new_url_only_to_users_with_read_access(tmp_path):
    need("ssh")
    async with ssh_site(tmp_path) as here, serving(tmp_path, Limits(), here.site.apps[A]) as front:
        committed(await Client(here.site.cluster).rename("ada/web", "ada/shop"))
        edits = here.site.service.edits
        host = f"127.0.0.1:{front.port}"
        clone = tmp_path / "clone"
        ada, bob = [
            (
                await edits.create_token(OPERATOR, TokenRequest(name, "t", "write", None, False))
            ).secret
            for name in ("ada", "bob")
        ]
        await here.site.service.access.try_refresh()
        await here.git("init", str(clone))
        http = f"http://x:{ada}@{host}/ada/web.git"
        for version, (url, base) in enumerate(
            ((http, f"http://{host}"), (here.url, here.config.ssh_url))
        ):
            for command in (
                (
                    "-c",
                    "protocol.version=0",
                    "clone",
                    "-q",
                    "--depth=1",
                    url,
                    str(tmp_path / f"shallow{version}"),
                ),
                ("fetch", url, "main:fetched"),
                ("push", "-q", url, f"fetched:refs/heads/copy{version}"),
            ):
                said = (await here.git(*command, cwd=clone)).err
                assert said.count(f"git remote set-url origin {base}/ada/shop.git") == 1, (
                    command,
                    said,
                )
        # Must work without a redirect.
        await here.git("-c", "http.followRedirects=false", "fetch", http, "main", cwd=clone)
        for url in (f"http://x:{bob}@{host}/ada/web.git", here.url):
            assert "shop" not in (await here.git("fetch", url, key="bob", cwd=clone, ok=False)).err
        assert (
            "moved"
            not in (
                await here.git("push", http.replace("/web", "/SHOP"), "fetched:other", cwd=clone)
            ).err
        )
