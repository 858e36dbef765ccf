"""What clients and operators see of an outpost."""

import json
import shlex

from tests.kit.outposts import MAIN, WEB, world
from tests.kit.runtime import A
from tests.kit.terminal import Terminal

TAKEN = "taken by the outpost eu, not home yet: version"


async def test_a_cut_a_push_on_each_side_and_the_conflict_merged(tmp_path, capsys):
    async with world(tmp_path, ("us", "eu", "eu")) as w:
        shell = Terminal(w.site.url(A), w.tokens["ada"], tmp_path, capsys)
        assert "takes pushes while its region is cut off" in (await shell.run(f"repo edit {WEB} --outpost eu")).out
        (neighbor,) = set(w.nodes("eu")) - {w.leader()}
        ada, bob = await w.clone("ada", A), await w.clone("bob", neighbor)
        await bob.commit("linked")
        assert "outpost" not in await bob.push()
        await ada.git("pull")
        await w.equal()

        await w.cut()
        ours, theirs = await ada.commit("us"), await bob.commit("eu")
        await ada.push()
        assert TAKEN in await bob.push("main", "main:topic")
        assert "refs/home" not in (await bob.git("ls-remote")).out
        local = Terminal(w.site.url(w.leader()), w.tokens["ada"], tmp_path, capsys)
        await w.until(lambda: w.cluster[w.leader()].service.outposts.of(WEB)[0].report.unsent == 2)
        assert "2 refs not home, the oldest for" in (await local.run(f"repo outposts {WEB}")).out
        assert "not reachable from this node" in (await shell.run(f"repo outposts {WEB}")).out

        w.heal()
        kept = f"refs/conflicts/eu/heads/main/{theirs[:10]}"
        assert await w.equal() == {MAIN: ours, "refs/heads/topic": theirs, kept: theirs}
        await w.until(lambda: not any(w.cluster[node].service.outposts.of(WEB)[0].in_use for node in w.nodes("eu")))
        for refspec in (f"{ours}:{kept}x", f"+{ours}:{kept}", f"{ours}:refs/home/3/heads/main"):
            assert "reserved for gitquorum" in await ada.push(refspec, ok=False)
        (conflict,) = json.loads((await shell.run(f"repo conflicts {WEB} --json")).out)["conflicts"]
        for command in conflict["commands"]:
            assert "outpost" not in (await bob.git(*shlex.split(command)[1:])).err
        assert (await w.equal()).keys() == {MAIN, "refs/heads/topic"}
        assert {"us", "eu"} <= {each.name for each in bob.path.iterdir()}
        assert "has no conflicts" in (await shell.run(f"repo conflicts {WEB}")).out

        assert "all its pushes are home" in (await shell.run(f"repo edit {WEB} --no-outpost eu")).out
        assert w.register().refs.keys() == {MAIN, "refs/heads/topic"}
