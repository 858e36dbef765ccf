"""There are no dead links, even in a repository with unusual names and file types, or under a path
prefix behind nginx."""

import asyncio
import os

import aiohttp
import pytest

from api.server.limits import Limits
from tests.longruns.crawl import crawl
from tests.support.cluster.backend import _running, connects, free_ports
from tests.support.cluster.harness import git
from tests.support.in_process.front_end import serving
from tests.support.in_process.site import site
from tests.support.values.lfs import FILTER
from tests.support.waiting import until

pytestmark = pytest.mark.slow

WEB = "ada/web"
NAMES = (
    "a b",
    "100% #1?",
    "a:b",
    "<\"'&>",
    "line\nbreak",
    "back\\slash/in",
    b"\xff",
    "a\u202eb",
    "-x",
    "日本/語",
    "x.git/info/refs",
)
README = (
    "# Top\n[a](<a b>) [b](gone) [c](#top) [d](#gone) [e](../../issues) [f](/日本/) ![g](gone.png) "
    "![h](i.svg) [i](../../tags)"
)
NGINX = """
{user}
daemon off;
pid nginx.pid;
events {{}}
http {{
  access_log off;
  client_body_temp_path tmp; fastcgi_temp_path tmp; proxy_temp_path tmp; scgi_temp_path tmp; \
uwsgi_temp_path tmp;
  server {{
    listen 127.0.0.1:{port};
    location / {{ return 404; }}
    location /git/ {{ proxy_pass {upstream}; proxy_http_version 1.1; }}
  }}
}}
"""


@pytest.mark.long
async def test_a_repository_with_odd_names_and_files_has_no_dead_link(tmp_path):
    async with site(tmp_path) as here:
        ada = await here.account("ada", admin=True)
        first = await here.create(WEB, {"deleted/a": "1"})
        files = dict.fromkeys(NAMES, "text\n") | {
            "deleted/a": None,
            "README.md": README,
            "empty": "",
            "bin": b"\0",
        }
        files |= {"i.svg": "<svg/>", "wide": "a\n".encode("utf-16"), "a.rst": "`a <gone>`_ b_ [1]_"}
        more = (
            f"M 160000 {'1' * 40} sub\nM 120000 inline link\ndata 4\ngone\nreset refs/heads/a#%b\n"
            f"from {first}\n\n"
        )
        more += "blob\nmark :1\ndata 3\nkey\ntag key\nfrom :1\ntagger A <a@b> 1 +0000\ndata 0\n"
        await here.commit(WEB, files, more=more.encode())
        async with serving(tmp_path, Limits(), ada.app) as server:
            report = await crawl(f"http://127.0.0.1:{server.port}", WEB, ada.token, 1000)
            assert report.problems == []
            assert 200 < len(report.statuses) < 1000, "every link was followed"
            assert (
                await crawl(f"http://127.0.0.1:{server.port}", "ada/absent", pages_max=1)
            ).problems


@pytest.mark.long
@pytest.mark.parametrize("slash", ["/", ""], ids=["strips the path", "keeps the path"])
async def test_everything_works_under_a_path_prefix_behind_nginx(tmp_path, slash):
    (port,) = free_ports(1)
    origin = f"http://127.0.0.1:{port}"
    url = f"{origin}/git"
    async with (
        site(tmp_path, public_url=url) as here,
        serving(tmp_path, Limits(), here.stranger().app) as server,
    ):
        ada = await here.account("ada")
        await here.create(WEB, {"README.md": "![a](README.md)", ".gitattributes": "big filter=lfs"})
        await here.create("ada/other")
        user = "user root;" if os.geteuid() == 0 else ""
        upstream = f"http://127.0.0.1:{server.port}{slash}"
        (tmp_path / "nginx.conf").write_text(NGINX.format(user=user, port=port, upstream=upstream))
        with _running(tmp_path, "nginx", "-p", str(tmp_path), "-c", "nginx.conf", "-e", "stderr"):
            await until(lambda: connects("127.0.0.1", port), every_s=0.05)
            await asyncio.to_thread(
                push_and_clone_a_large_file, tmp_path, url.replace("//", f"//ci:{ada.token}@")
            )
            report = await crawl(url, WEB, ada.token, 200)
            assert report.problems == []
            assert report.statuses[f"{url}/{WEB}/raw/main:big"] == 200
            async with (
                aiohttp.ClientSession(headers={"Authorization": f"Bearer {ada.token}"}) as session,
                session.get(f"{url}/repos?limit=1") as first,
                session.get(first.links["next"]["url"]) as second,
            ):
                assert (await second.json())["repositories"][0]["repo_id"] == WEB
        signed_in = await ada.post("/-/sign-in", {"token": ada.token, "next": f"/{WEB}"}, origin)
        assert signed_in.headers["location"] == f"/git/{WEB}"
        assert "Path=/git;" in signed_in.headers["set-cookie"]


def push_and_clone_a_large_file(folder, url):
    git("clone", f"{url}/{WEB}.git", "work", cwd=folder)
    (folder / "work/big").write_text("large")
    for words in (
        "add big",
        "commit -m Large",
        "lfs push origin main",
        "push",
        f"clone {url}/{WEB} ../copy",
    ):
        git(*words.split(), cwd=folder / "work", **FILTER)
    assert (folder / "copy/big").read_text() == "large"
