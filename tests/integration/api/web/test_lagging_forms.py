"""A form does not conclude from an outdated copy that it has nothing to do."""

from api.web import authorization
from node.protocol.model.names import RepositoryName
from tests.support.in_process.runtime import OPERATOR, A, B, C
from tests.support.in_process.site import Visitor, site, words

WEB = RepositoryName.parse("ada/web")
SETTINGS = "/ada/web/settings"


async def test_a_node_that_is_cut_off_does_not_take_its_own_default_branch_or_name_for_current(
    tmp_path, monkeypatch
):
    async with site(tmp_path, (A, B, C), consistency="bounded=60") as here:
        ada = Visitor(here.apps[C], (await here.account("ada")).cookie)
        await here.create("ada/web", {"a": "a"})
        await here.commit("ada/web", {"b": "b"}, branch="next")
        await ada.reads(SETTINGS)
        here.cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
        monkeypatch.setattr(authorization, "MAJORITY_S", 0.1)
        assert (await here.service.pushes.set_head(WEB, "refs/heads/next", by=OPERATOR)).position

        assert "Make main the default branch" in words(
            await ada.post(SETTINGS, {"do": "branch", "branch": "main"})
        )
        # Whether the name is free needs a majority too.
        assert (await ada.post(SETTINGS, {"do": "rename", "name": "ada/web"})).status == 503
