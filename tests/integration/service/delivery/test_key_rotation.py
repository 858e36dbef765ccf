"""Checks webhook signatures during a key rotation, using the same libraries as real receivers."""

from datetime import UTC, datetime
from unittest.mock import Mock

import pytest
from githubkit.webhooks import verify
from standardwebhooks import Webhook

from node.cli.deploy.rotation import followers
from node.cli.deploy.rotation.holders import Survey
from node.cli.diagnose.doctor.webhooks import hooks_run
from node.common.crypto.hook_keys import decrypt_secret, encrypt_secret
from node.common.crypto.shared_keys import SharedKey, new_key
from tests.support.fakes.hooks import KEY
from tests.support.in_process.operated import operated
from tests.unit.service.delivery.hook_cluster import TARGET, URL


@pytest.mark.long
def test_the_old_secret_is_valid_only_until_the_rotation_ends(tmp_path):
    new = new_key("hook", [SharedKey("", KEY)])
    with operated(tmp_path, hook_targets=(TARGET,)) as node:
        cluster = node.server.service.cluster

        def add(name, format_):
            return node.do(
                "POST", "/hooks", {"name": name, "url": URL, "repos": ["*"], "format": format_}
            )["secret"]

        def use(*keys):
            for box in cluster.boxes.values():
                object.__setattr__(box.runtime.hooks.delivery._edges, "keys", lambda: keys)

        def accepts(name, secret):
            node.do("POST", f"/hooks/{name}/test")
            posted = cluster.receiver.taken[-1]
            if "X-Hub-Signature-256" in posted.headers:
                return verify(secret, posted.body, posted.headers["X-Hub-Signature-256"])
            # verify() refuses a simulated time.
            at = datetime.fromtimestamp(int(posted.headers["webhook-timestamp"]), UTC)
            signature = Webhook(secret).sign(posted.headers["webhook-id"], at, posted.body.decode())
            return signature in posted.headers["webhook-signature"].split(" ")

        old = {"ci": add("ci", "gitquorum"), "hub": add("hub", "github")}
        add("chat", "slack")
        own = {
            "kind": "hook",
            "url": URL,
            "repos": ["*"],
            "by": "operator",
            "since": 0,
            "format": "github",
        }
        node.do("PATCH", "/access", {"hook:own": own | {"secret": encrypt_secret("chosen", [KEY])}})
        use(KEY, new.secret)
        late = {"late": add("late", "gitquorum"), "late-hub": add("late-hub", "github")}
        fields, _ = followers.describe("hook", [new], Survey([], urls=[node.url]), [])
        listed = {hook["name"]: hook["secret"] for hook in fields["hooks"]}
        assert listed.keys() == old.keys() | late.keys()
        assert listed["late"] == late["late"]
        assert all(accepts(*each) for each in (old | late).items())
        assert accepts("ci", listed["ci"]) is True
        assert accepts("hub", listed["hub"]) is False
        use(new.secret)
        assert all(accepts(*each) for each in listed.items())
        assert not any(accepts(*each) for each in old.items())

        statuses = {Mock(url=node.url): {"ready": True, "health": {"hook_key": new.fingerprint}}}
        assert accepts("own", "chosen") is True
        assert hooks_run(statuses) == []
        use(new_key("hook").secret)
        (found,) = hooks_run(statuses)
        assert all(words in found.detail for words in ("cannot decrypt", "of own (*)"))


def test_a_retired_key_cannot_decrypt_later_secrets():
    new = new_key("hook", [SharedKey("", KEY)]).secret
    during = encrypt_secret("chosen", [KEY, new])
    after = encrypt_secret("chosen", [new])
    assert [decrypt_secret(box, [key]) for box in (during, after) for key in (KEY, new)] == [
        "chosen",
        "chosen",
        None,
        "chosen",
    ]
    assert KEY not in new
