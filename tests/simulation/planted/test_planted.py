"""Each planted bug breaks an invariant in its directed scenario or with its recorded seed.
The unmodified core breaks none."""

import re

import pytest

from tests.simulation.planted.catalogue import CATALOGUE
from tests.simulation.planted.directed import SCENARIOS, play
from tests.simulation.planted.planting import Mutation
from tests.simulation.planted.search import BOUND, SEEDS, run_schedule, search


@pytest.mark.parametrize("mutation", CATALOGUE, ids=lambda mutation: mutation.name)
def test_a_planted_bug_is_found(mutation: Mutation) -> None:
    """If the recorded seed no longer finds the bug, the search continues with the following
    seeds."""
    before = patched_attributes(mutation)
    with mutation.planted():
        assert all(
            new is not old for new, old in zip(patched_attributes(mutation), before, strict=True)
        )
    result = search(mutation, 0 if mutation.scenario else BOUND, first=SEEDS.get(mutation.name, 0))
    assert patched_attributes(mutation) == before, "the core is restored"
    assert not result.survived
    assert not re.search("(Name|Attribute|Import|ModuleNotFound)Error", result.broken), (
        "the mutation uses an outdated name"
    )
    if result.seed is None:
        play(mutation.scenario)
    else:
        run_schedule(mutation, result.seed)


def patched_attributes(mutation: Mutation) -> list[object]:
    return [vars(patch.owner)[patch.name] for patch in mutation.patches]


def test_no_scenario_or_recorded_seed_is_unused() -> None:
    names = {mutation.name for mutation in CATALOGUE}
    assert len(names) == len(CATALOGUE)
    assert names >= SEEDS.keys()
    assert {mutation.scenario for mutation in CATALOGUE if mutation.scenario} == SCENARIOS.keys()
