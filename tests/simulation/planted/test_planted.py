"""Each planted bug breaks an invariant in its directed scenario or with its recorded seed. The unmodified core breaks none."""

import re

import pytest

from tests.simulation.planted.catalogue import CATALOGUE
from tests.simulation.planted.directed import SCENARIOS, play
from tests.simulation.planted.planting import Mutation
from tests.simulation.planted.search import BOUND, SEEDS, run_schedule, search


@pytest.mark.parametrize("mutation", CATALOGUE, ids=lambda mutation: mutation.name)
def test_a_planted_bug_is_found(mutation: Mutation) -> None:
    """If the recorded seed no longer finds the bug, the search continues with the following seeds."""
    result = search(mutation, 0 if mutation.scenario else BOUND, first=SEEDS.get(mutation.name, 0))
    assert not result.survived
    assert not re.search("(Name|Attribute|Import|ModuleNotFound)Error", result.broken), "the mutation uses an outdated name"
    if result.seed is None:
        play(mutation.scenario)
    else:
        run_schedule(mutation, result.seed)


def test_no_scenario_or_recorded_seed_is_unused() -> None:
    names = {mutation.name for mutation in CATALOGUE}
    assert len(names) == len(CATALOGUE)
    assert names >= SEEDS.keys()
    assert {mutation.scenario for mutation in CATALOGUE if mutation.scenario} == SCENARIOS.keys()


@pytest.mark.parametrize("mutation", CATALOGUE, ids=lambda mutation: mutation.name)
def test_every_mutation_still_changes_the_core(mutation: Mutation) -> None:
    """The text to be replaced must exist, and the core must be restored afterwards."""
    before = [vars(patch.owner)[patch.name] for patch in mutation.patches]
    with mutation.planted():
        assert all(vars(p.owner)[p.name] is not old for p, old in zip(mutation.patches, before, strict=True))
    assert [vars(patch.owner)[patch.name] for patch in mutation.patches] == before
