"""A build farm: a light, seeded load of CI jobs for any real cluster.

    farm = Farm(Client(lambda: urls, admin_token), folder)
    farm.prepare()
    with farm.running(jobs_per_s=1.2):  # or: farm.run(jobs=500)
        ...
    assert not farm.losses()

The package imports only the standard library, so that it also runs on the tests' hosts.
"""

from tests.support.farm.client import Client, Failed
from tests.support.farm.jobs import Farm, Job
from tests.support.farm.switch import optional_farm

__all__ = ["Client", "Failed", "Farm", "Job", "optional_farm"]
