"""The subject *rights*: who may do what, as ``docs/reference/access.md`` describes it.

    model.py      accounts, groups, repositories and credentials, by identity
    decisions.py  what the manual allows a caller to do
    facts.py      the model and the cluster's records in one form, so that they can be compared
    commands.py   what the manual says that each command does; ``offboarding.py`` has those for
                  someone who leaves
    lineage.py    what ends with a token, a login or the role of a cluster admin
    edits.py      runs commands, alone or at once, and judges their outcome
    probes.py     tests decisions with real requests
    scenario.py   what a rule works with
    rules/        the rules
    issuer.py     signs company logins
    fixes.py      the bug fixes that ``--without`` can remove

The model and its decisions import nothing from the product.

Rules run the commands as the operator or as any credential, often with former names. These hold
after each step:

- The cluster's records equal the model, and each command has succeeded exactly if its caller had
  the right.
- The rights have changed by exactly what a preview and a result list. A hand-over gives only what
  the manual names.
- A sample of real requests agrees with the model. It prefers decisions that the step has changed.
- A command that gets a former name follows the rename, or prints the present name.
- No answer, page, log, export or departure report has a push mirror's token.

Two commands also run at once through different nodes. Their exit codes and the records must match
one of the two orders. ``--without FIX`` succeeds if a step fails without that fix.

The model has no SSH keys, CI jobs, webhooks, locks, expiry or node faults, and changes no settings
through the web UI or GitHub's API.
"""
