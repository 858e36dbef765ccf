"""The subject *rights*: who may do what, as ``docs/reference/access.md`` describes it.

    model.py      accounts, groups, repositories and credentials, by identity
    decisions.py  what the manual allows a caller to do
    facts.py      the model and the cluster's records in one form, so that they can be compared
    commands.py   what the manual says that each command does; ``offboarding.py`` has those for
                  someone who leaves
    edits.py      runs commands, alone or at once, and judges their outcome
    probes.py     tests decisions with real requests
    scenario.py   what a rule works with
    rules/        the rules
    issuer.py     signs company logins
    fixes.py      the bug fixes that ``--without`` can remove

The model and its decisions import nothing from the product.
"""
