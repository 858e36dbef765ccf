"""The company logins that are linked to an account."""

from tests.stateful.rules import cluster_check, rule
from tests.stateful.scenario import require

SUBJECTS = ("00u1", "ada@example.org", "-pairwise")


@rule(1)
def change_logins(s):
    for _ in range(3):
        subject = s.pick(SUBJECTS)
        logins = s.model.logins
        if subject in logins and s.chance(0.7):
            words = ("unlink",)
            s.model.logins = logins - {subject}
        elif s.chance(0.8):
            words = ("link", "--add")
            s.model.logins = logins | {subject}
        else:
            words = ("link", "--yes")
            s.model.logins = {subject}
        s.cluster.must("user", *words, "ada", "corp", "--", subject)


def check_restored(s, saved, left_out):
    """A restore must bring each saved login back, or list it."""
    s.model.logins = _shown(s)
    for subject in saved.logins - s.model.logins:
        require(
            any(f"({subject})" in each for each in left_out),
            f"the login {subject} is left out silently",
        )


@cluster_check
def check_logins(s):
    shown = _shown(s)
    require(shown == s.model.logins, f"ada has the logins {shown}, not {s.model.logins}")


def _shown(s):
    return set(s.read("/access")["records"]["ada"].get("links", {}).values())
