"""A property test of the rule that nothing reaches a protected branch without a second person.

    oracle.py    the promise itself             model.py     the rule in the manual
    scenario.py  requests, and their checks     steps/       what people do
    run.py       the steps of one seed          commits.py   what stock git makes of the commits
    forms.py     what only the browser writes   bugs.py      the planted bugs
    events.py    what the conversation tells  marks.py     "Mark as done"
    merge_queue.py  automatic merges, and their candidates

The oracle, the model and their git share no code with the product. One node runs in this process,
with real workers, and the test reaches it through smart HTTP and GitHub's API.
"""
