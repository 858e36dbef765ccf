"""A property test of the rule that nothing reaches a protected branch without a second person.

    model.py     what the manual promises     commits.py   what stock git makes of the commits
    scenario.py  requests, and their checks   steps.py     what people do
    run.py       the steps of one seed        bugs.py      the planted bugs
    forms.py     what only the browser writes

The model and its git share no code with the product. One node runs in this process, with real
workers, and the test reaches it through smart HTTP and GitHub's API.
"""
