"""The addresses of accounts, and their choices of mail."""

from tests.stateful.rights import commands
from tests.stateful.rights.decisions import ADMIN, caller_of, rank_of
from tests.stateful.rights.rules import edit, rule
from tests.stateful.scenario import require

ADDRESSES = ("one@example.org", "two@example.org", "three@example.org")
"""They are few, so that accounts often share one."""
PULL_KEYS = ("1" * 16, "2" * 16)


@edit(3)
def set_address(s):
    return commands.set_email(s.name(s.account()), s.pick((*ADDRESSES, "")))


@rule(2)
def choose_mail(s):
    """Only a full token of the account or of a cluster admin turns mail off, or mutes."""
    account = s.account()
    owner = s.model[account]
    own = [each for each in s.credentials() if s.holder_of(each) == account]
    credential = s.pick(own if own and s.chance(0.6) else s.credentials())
    mail_off = not owner.mail_off
    muted = tuple(key for key in PULL_KEYS if s.chance(0.5))
    patch = {owner.name: {"mail_off": mail_off, "muted": muted}}
    answer = s.send("PATCH", "/access", patch, _headers(s, credential))
    is_allowed = _administers(s, credential, account)
    require(answer.ok == is_allowed, f"{credential} chooses the mail of {owner.name}: {answer}")
    if is_allowed:
        owner.mail_off = mail_off
        owner.muted = muted


@rule(2)
def look_for_an_address(s):
    """Neither the records nor their history show an address to anybody else."""
    account = s.account()
    owner = s.model[account]
    owner.email = f"only-{next(s.numbers)}@example.org"
    s.must("PATCH", "/access", {owner.name: {"email": owner.email}})
    for credential in s.credentials():
        may_see = _administers(s, credential, account)
        for path in ("/access", f"/access/log?account={owner.name}"):
            sees = owner.email.encode() in s.send("GET", path, None, _headers(s, credential)).body
            require(
                may_see or not sees, f"{path} shows the address of {owner.name} to {credential}"
            )
            require(sees or not may_see or path != "/access", f"{credential} misses the address")


def _administers(s, credential, account):
    return rank_of(s.model, caller_of(s.model, credential), account) >= ADMIN


def _headers(s, credential):
    return {"Authorization": f"Bearer {s.secret_of(credential)}"}
