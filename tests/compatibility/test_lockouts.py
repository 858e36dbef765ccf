"""An account that an earlier release has disabled loses what it had set up, until an admin hands
that over."""

from contextlib import closing

import pytest

from tests.compatibility.fixtures import having, unpack
from tests.support.waiting import wait

pytestmark = [pytest.mark.cluster, pytest.mark.long]


@pytest.mark.parametrize("release", having("reviewed"))
def test_the_token_and_the_hook_of_a_disabled_account_stop(release, tmp_path):
    with closing(unpack(release, "reviewed", tmp_path)) as cluster:
        cluster.up()
        cluster.wait_ready()

        def works(account):
            token = cluster.expected["set_up_by"][account]["token"]
            return cluster.get(1, "/whoami", Authorization=f"Bearer {token}").ok

        def stopped():
            return [each["by"] for each in cluster.read(1, "/hooks")["hooks"] if each["stopped"]]

        assert works("dave")
        assert not works("erin")
        assert stopped() == ["erin"]
        cluster.cli("user", "disable", "erin", "--hand-over", "dave")
        wait(lambda: works("erin"), what="the token works after the handover")
        assert stopped() == []
