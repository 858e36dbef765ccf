"""A property test of the rule that nothing reaches a protected branch without a second person.

    oracle.py    the promise itself             model.py     the rule in the manual
    scenario.py  requests, and their checks     steps/       what people do
    run.py       the steps of one seed          commits.py   what stock git makes of the commits
    forms.py     what only the browser writes   bugs.py      the planted bugs
    events.py    what the conversation tells  marks.py     "Mark as done"
    merge_queue.py  automatic merges, and their candidates
    waiting.py   whom an open request waits for
    suggestions.py  suggestions that are applied, and what is merged afterwards
    proposals.py  requests without a branch, and their releases

The oracle, the model and their git share no code with the product. One node runs in this process,
with real workers, and the test reaches it through smart HTTP and GitHub's API.

The branches ``main`` and ``develop`` are protected. People push, rebase, rename files, hide changes
in merge commits, and give tags the names of branches. They change the base, the rights and the
rules, also between a reviewer's reading and the approval. Besides the oracle's promise, these hold
after each step:

- A merge has landed git's own tree, and only with enough approvals by people who have the right,
  and no veto.
- A merge that meets every requirement has succeeded, and the pull request lists those that it does
  not meet.
- An owned path has changed only with its owner or an admin, or by the owner's own commits.
- A protected branch has moved in no other way, except with an exemption.

Other steps demand that any two writers can land a change, and can promote ``develop`` to ``main``.
Even seeds add automatic merges, failing builds and code owners. The test takes each step of the
merge queue itself, so people act between any two.

A finding prints its last requests, and the command that repeats it. Commits have the real time, so
their IDs differ between runs. The test assumes that a reviewer who approves a commit twice has read
it again. It has no SSH keys, CI jobs, outposts, concurrent requests or node faults.
"""
