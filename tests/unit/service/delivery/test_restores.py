"""Which saved hooks a restore or an import may write."""

import pytest

from node.cli.backup.restore.hooks import fits, following, for_new_cluster
from node.migrations.hooks import as_migrated

TRASHED = {"name": "acme/old", "version": 7}


@pytest.mark.parametrize(
    ("saved", "present", "written"),
    [
        ({"repos": ["acme/same", "acme/*"]}, {}, True),
        ({"repos": ["acme/reused"]}, {}, False),
        ({"repos": ["acme/shop"]}, {}, True),
        ({"repos": ["acme/shop", "acme/reused"]}, {}, False),
        ({"repos": ["acme/reused"]}, {"repos": ["acme/reused"]}, True),
        ({"repos": ["acme/same"]}, {"repos": ["acme/same"], "deleted": [TRASHED]}, False),
        ({"repos": [], "deleted": [TRASHED]}, {"repos": ["acme/undeleted"]}, False),
    ],
)
def test_a_saved_hook_is_written_back_only_to_the_repositories_that_it_had(saved, present, written):
    assert fits(saved, present, "acme/same".__eq__, {"acme/shop": "acme/reused"}) == written


def test_a_new_cluster_gets_no_hooks_of_deleted_repositories():
    saved = {
        "hook:a": {"repos": [], "deleted": [TRASHED]},
        "hook:b": {"repos": ["acme/*"], "deleted": [TRASHED]},
        "ada": {},
    }
    assert for_new_cluster(saved) == {"hook:b": {"repos": ["acme/*"]}, "ada": {}}


@pytest.mark.parametrize("creator", ["operator", "ada", "bob"])
def test_no_saved_hook_follows_a_transferred_repository(creator):
    saved = {
        "ada": {"admin": True},
        "hook:alone": {"by": creator, "repos": ["acme/web"]},
        "hook:shared": {"by": creator, "repos": ["acme/web", "acme/api"]},
    }
    found = following(saved, {"acme/web": "legal/web", "acme/api": "acme/rest"}, {"legal/web"})
    assert found == {"ada": {"admin": True}, "hook:shared": {"by": creator, "repos": ["acme/rest"]}}


def test_an_export_of_an_earlier_release_does_not_undo_the_migration():
    present = {"hook:a": {"by": "ada", "owned": True}, "hook:b": {"by": "ada", "owned": True}}
    wanted = {"hook:a": {"by": "ada"}, "hook:b": {"by": "bob"}}
    assert as_migrated(wanted, present) == {"hook:a": present["hook:a"], "hook:b": wanted["hook:b"]}
