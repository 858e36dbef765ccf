"""Takes a seed's steps on a new node. Even seeds add automatic merges, CI and code owners."""

from contextlib import AsyncExitStack

from tests.stateful.pulls import proposals, steps
from tests.stateful.pulls.commits import Commits
from tests.stateful.pulls.events import check_events
from tests.stateful.pulls.forms import Forms
from tests.stateful.pulls.marks import Marks
from tests.stateful.pulls.merge_queue import MergeQueue, stopped_runner
from tests.stateful.pulls.model import GROUP
from tests.stateful.pulls.scenario import Scenario
from tests.stateful.pulls.suggestions import Suggestions
from tests.stateful.pulls.viewed_files import ViewedFiles
from tests.stateful.pulls.waiting import Waiting
from tests.support.pulls import team

PROGRESS = 0.55
"""How often a step works toward the merge of a request that lacks something."""
TEAMWORK = 0.6
"""How often a step is one of ``steps/teamwork.py``, if the seed takes those."""
FAVORED = 150
TRACE_SHOWN = 60
SITUATIONS = (
    *(f"landed: {method}" for method in steps.METHODS),
    "landed: approval of an earlier head",
    "landed: exempt",
    "refused: base without the author",
    "landed: no rule",
    "landed: several merge bases",
    "refused: approval for another base",
    "refused: approver has contributed",
    "refused: approver has pushed",
    "refused: approver outside the group",
    "refused: approver without the right",
    "refused: behind",
    "refused: conflict",
    "refused: draft",
    "refused: other result",
    "refused: other result of the same head",
    "refused: veto",
    "refused: unlisted path",
    "refused: unread commits",
    "refused: approval of an earlier diff",
    "protected branch: kept",
    "protected branch: moved with an exemption",
    "oracle: approvals checked",
    "tag: beside a protected branch",
    "two writers: in place",
    "two writers: on a new branch",
    "updated",
    "form: sent again",
    *(f"mark: {what}" for what in ("written", "refused", "ended by a mention")),
    *proposals.SITUATIONS,
    "suggestion: applied",
    "suggestion: refused",
    *(f"viewed: {what}" for what in ("written", "kept after a push", "ended by a push")),
    "waiting: checked",
    "thread: resolved",
    "thread: reopened",
    "refused: no owner",
    "refused: statuses",
    "landed: approval of an owner",
    "automatic: landed from a queue",
    "automatic: landed without a queue",
    "automatic: built on a candidate",
    "automatic: built again",
    "automatic: conflicts with an earlier entry",
    "automatic: survives a push",
    "automatic: waits",
    "automatic: waits again",
    *(f"automatic: ended as {cause}" for cause in ("failed", "conflict", "pushed", "rights")),
)
"""What a long run must cover."""


async def run(folder, seed, count, favored=""):
    """Returns how often each step and situation has occurred. Raises ``Violation``.
    ``favored`` names a step that is taken much more often."""
    with_queue = (
        proposals.STEP,
        proposals.IMPORT,
        *(each.__name__ for each in steps.teamwork.WEIGHTS),
    )
    is_teamwork = seed % 2 == 0 or favored in with_queue
    async with AsyncExitStack() as stack:
        queue_steps = stack.enter_context(stopped_runner()) if is_teamwork else []
        people = await stack.enter_async_context(team(folder))
        await people.site.edit({GROUP: {"kind": "group"}, "ada": {"admin": True}})
        git = Commits(folder / "clone")
        root = await people.tip()
        await git.fetch(people.ada, root)
        scenario = Scenario(people, git, root, seed)
        if is_teamwork:
            scenario.queue = MergeQueue(scenario, *queue_steps)
        forms = Forms(scenario, seed)
        marks = Marks(scenario, seed, favored)
        viewed_files = ViewedFiles(scenario, seed)
        waiting = Waiting(scenario, marks, seed)
        suggestions = Suggestions(scenario, forms, seed, favored)
        proposers = proposals.Proposals(scenario, seed, favored)
        for number in range(1, count + 1):
            try:
                await (_take_a_step(scenario, favored) if number > 1 else _begin(scenario))
                await suggestions.take_a_step()
                await proposers.take_a_step()
                await forms.take_a_step()
                await marks.take_a_step()
                await viewed_files.take_a_step()
                await scenario.check()
                await check_events(scenario)
                await waiting.check()
            except Exception as error:
                error.add_note("\n".join(scenario.trace[-TRACE_SHOWN:]))
                options = f"--seed {seed} --steps {number}" + (favored and f" --favor {favored}")
                error.add_note(f"python -m tests.stateful.pulls {options}")
                raise
            scenario.counts["steps"] += 1
        return scenario.counts


async def _begin(scenario):
    await steps.begin(scenario)
    if scenario.queue:
        await steps.teamwork.begin(scenario)


async def _take_a_step(scenario, favored):
    scenario.choose_request()
    possible = {steps.requests.propose: 1}
    if scenario.queue and scenario.chance(TEAMWORK):
        has_branches = scenario.request and all(scenario.tips)
        possible = steps.teamwork.WEIGHTS if has_branches else steps.teamwork.WITHOUT_BRANCHES
    elif scenario.request:
        unmet = scenario.model.judge(scenario.request, scenario.admin).possibly
        if scenario.queue:
            unmet = unmet - {"behind", "owners", "statuses"}
        if unmet and scenario.chance(PROGRESS):
            scenario.trace.append(f"meet one of {sorted(unmet)}")
            await steps.reviews.meet_a_requirement(scenario, unmet)
            return
        usual = steps.WEIGHTS if all(scenario.tips) else steps.WITHOUT_BRANCHES
        left_out = steps.teamwork.LEFT_OUT if scenario.queue else ()
        possible = {each: steps.WEIGHTS[each] for each in usual if each not in left_out}
    weights = [FAVORED if each.__name__ == favored else possible[each] for each in possible]
    (step,) = scenario.random.choices(list(possible), weights)
    scenario.trace.append(step.__name__)
    if await step(scenario) is not False:
        scenario.counts[step.__name__] += 1
