"""Stock git opens and updates a proposal, through any node and with either transport."""

import asyncio
import os
from functools import partial

import pytest

from node.protocol.model.names import RepositoryName
from tests.support.cluster.harness import free_port_range, git
from tests.support.github import WEB, Api
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.outposts import world
from tests.support.in_process.ssh_port import ssh_port
from tests.support.values.ssh import new_key, ssh_command

pytestmark = pytest.mark.usefixtures("unpaced_queries")


@pytest.mark.long
async def test_a_reader_proposes_through_a_node_without_a_copy(tmp_path):
    work = tmp_path / "work"

    def run(*words, cwd=work, ok=True):
        ssh = ssh_command(tmp_path, "rita")
        return asyncio.to_thread(git, *words, cwd=cwd, ok=ok, GIT_SSH_COMMAND=ssh)

    async def commit(content):
        (work / "README").write_bytes(content)
        await run("commit", "-am", "Fix a typo\n\nIt was wrong.")
        return (await run("rev-parse", "HEAD")).out.strip()

    settings = {"ssh_port": free_port_range(1), "ssh_host_keys": tmp_path / "key"}
    async with forwarding_site(tmp_path, **settings) as site:
        await site.account("ada", admin=True)
        token = (await site.account("rita")).token
        await site.edit({"acme": {"kind": "group", "members": {"ada": "admin"}}})
        await site.edit({"rita": {"keys": {"id": {"key": new_key(tmp_path / "rita")}}}})
        first = await site.create(WEB, {"README": "hello"}, grants={"rita": "read"})
        await site.commit(WEB, {"v": "1"}, branch="release/1.0", onto=first)
        outsider, voters = await site.places(WEB)
        rita = Api(site, outsider, token)

        def version():
            reads = (site.cluster[node].service.reads for node in voters)
            return max(each.peek(RepositoryName.parse(WEB)).position.version for each in reads)

        async with ssh_port(site, outsider) as base:
            http = f"{site.url(outsider)}/{WEB}.git".replace("//", f"//rita:{token}@")
            await run("clone", "--branch=release/1.0", http, str(work), cwd=tmp_path)
            refs = (await run("ls-remote", http)).out
            for number, url in enumerate((http, f"{base}/{WEB}.git"), 1):
                await run("remote", "set-url", "origin", url)
                head = await commit(b"%d" % number)
                refused = await run("push", "origin", "HEAD", ok=False)
                assert "[remote rejected]" in refused.err
                assert f"git push origin {head[:12]}:refs/for/release/1.0/change-" in refused.err

                site.forwarded.clear()
                before = version()
                refspec = f"HEAD:refs/for/release/1.0/docs/typo-{number}"
                opened = await run("push", "origin", refspec)
                assert f"Opened pull request #{number}:" in opened.err
                assert f"/{WEB}/pull/{number}" in opened.err
                assert site.forwarded
                assert version() == before + 1
                pull = await rita.get(f"pulls/{number}")
                assert (pull["title"], pull["body"]) == ("Fix a typo", "It was wrong.")
                assert pull["base"]["ref"] == "release/1.0"
                assert pull["head"]["label"] == f"rita:docs/typo-{number}"

                await commit(os.urandom(1_500_000))
                updated = await run("push", "-o", "title=Better", "origin", refspec)
                assert f"Updated pull request #{number}:" in updated.err
                assert "already has this commit" in (await run("push", "origin", refspec)).err
                assert (await rita.get(f"pulls/{number}"))["title"] == "Better"

                await run("reset", "--hard", "HEAD^")
                assert "-o force-push" in (await run("push", "origin", refspec, ok=False)).err
                await run("push", "-o", "force-push", "origin", refspec)
                await run("fetch", "origin", f"pull/{number}/head")
                assert (await run("rev-parse", "FETCH_HEAD")).out.strip() == head
                mixed = await run("push", "origin", refspec, "HEAD:refs/heads/new", ok=False)
                alone = refspec.replace("HEAD", head[:12])
                assert f"git push --no-follow-tags origin {alone}" in mixed.err
                new = await run("push", "origin", "HEAD:refs/heads/new", ok=False)
                assert f"git push origin {head[:12]}:refs/for/main/new" in new.err
            assert (await run("ls-remote", http)).out == refs
            await run("clone", "--mirror", http, "mirror", cwd=tmp_path)
            assert (await run("cat-file", "-e", head, cwd=tmp_path / "mirror", ok=False)).code


@pytest.mark.long
async def test_a_proposal_goes_home_from_a_region_with_an_outpost(tmp_path):
    settings = {"ssh_port": free_port_range(1), "ssh_host_keys": tmp_path / "key"}
    async with world(tmp_path, **settings) as w:
        w.tokens["rita"] = (await w.site.account("rita")).token
        await w.site.edit({WEB: {"grants": {"rita": "read"}}})
        await w.add_outpost()
        await w.equal()
        (far,) = w.nodes("eu")

        rita = await w.clone("rita", far)
        await rita.commit("typo")
        assert "Opened pull request #1" in await rita.push("HEAD:refs/for/main/fix")

        bob = await w.clone("bob", far)
        await bob.commit("other")
        refspec = "HEAD:refs/for/main/fix"
        refused = await bob.push(refspec, ok=False)
        option = refused.partition("git -c '")[2].partition("'")[0]
        assert (
            "Opened pull request #2" in (await bob.git("-c", option, "push", "origin", refspec)).err
        )

        async with ssh_port(w.site, far) as base:
            url = f"{base}/{WEB}.git"
            over_ssh = partial(bob.git, GIT_SSH_COMMAND=ssh_command(tmp_path))
            refused = (await over_ssh("push", url, refspec, ok=False)).err
            program = refused.partition("--receive-pack='")[2].partition("'")[0]
            opened = await over_ssh("push", f"--receive-pack={program}", url, refspec)
            assert "Opened pull request #3" in opened.err
            await over_ssh("fetch", "--upload-pack=git-upload-pack --home", url, "pull/1/head")
        assert await w.equal() == {"refs/heads/main": w.first}

        merged = await w.call(far, "PUT", f"/api/v3/repos/{WEB}/pulls/1/merge", b"{}")
        await w.wait_for(lambda: w.refs("eu") == {"refs/heads/main": merged.json["sha"]})
        ada = await w.clone("ada", far)
        await ada.git("fsck", "--strict")
        assert (ada.path / "typo").exists()
