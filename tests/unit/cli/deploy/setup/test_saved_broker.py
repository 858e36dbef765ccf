"""A rehearsal must not take the messages of the cluster that it was restored from."""

import pytest

from broker.check import BrokerUnfit, Obstacle
from node.cli.deploy.setup import saved_services
from node.common.crypto.invitations import Welcome

SAVED = Welcome({"amqp_url": "amqp://git:secret@127.0.0.1:1/git"}, {})


@pytest.mark.parametrize(
    ("obstacle", "states"), [(Obstacle.IN_USE, ["problem"]), (Obstacle.CONNECTION, ["note"])]
)
def test_a_restore_is_refused_only_if_the_saved_vhost_is_in_use(monkeypatch, obstacle, states):
    def check_broker(url, founder, tls):
        raise BrokerUnfit(obstacle, "a reason")

    monkeypatch.setattr(saved_services, "check_broker", check_broker)
    found = list(saved_services.saved_broker(SAVED, "node-1"))
    assert [each.state for each in found] == states
    assert "secret" not in str(found)
    assert "--without broker" in found[0].fix
