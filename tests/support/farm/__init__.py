"""A build farm: a light, seeded load of CI jobs for any real cluster.

    farm = Farm(Client(lambda: urls, admin_token), folder)
    farm.prepare()
    with farm.running(jobs_per_s=1.2):  # or: farm.run(jobs=500)
        ...
    assert not farm.losses()

The package imports only the standard library, so that it also runs on the tests' hosts.

Each job gets its own token, polls, makes a shallow clone and reports two statuses, through random
nodes. Every fifth job follows a push that opens or merges a pull request, and comments on it.

``GITQUORUM_TEST_FARM`` adds the farm to the nemesis, the runbooks, and the runs for upgrades,
mirrors, webhooks, pods and the loss of a site. Jobs may fail there, but no acknowledged write may
be lost. So the farm skips the steps that lose writes on purpose, such as a restore.
"""

from tests.support.farm.client import Client, Failed
from tests.support.farm.jobs import Farm, Job
from tests.support.farm.switch import optional_farm

__all__ = ["Client", "Failed", "Farm", "Job", "optional_farm"]
