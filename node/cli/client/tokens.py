"""Issues tokens. Functions raise ``CommandError`` and ``NodeSilent``."""

from collections.abc import Sequence
from dataclasses import dataclass

from node.cli.client.errors import CommandError, Exit
from node.cli.client.writes import settled, write
from node.common.answers.access import TokenMade
from node.records.access.protection.protect import full_pattern

FIRST = "first"
"""The name of the token that is created together with an account."""
ACCOUNT_DAYS = 365


@dataclass(frozen=True, slots=True)
class Holder:
    """The repository or account that a token belongs to."""

    name: str
    given: bool = True
    """Whether the command line names the holder.
    If not, the holder is the user who runs the command."""

    @property
    def option(self) -> str:
        """The command-line option that selects this holder."""
        if not self.given:
            return ""
        return f" --repo {self.name}" if "/" in self.name else f" --user {self.name}"


def issue(
    url: str,
    holder: str,
    name: str,
    may: str,
    days: int | None,
    *,
    replace: bool = False,
    minutes: int | None = None,
    refs: Sequence[str] = (),
    basis: str = "",
) -> TokenMade:
    """Sends ``POST /tokens``. With ``replace``, an existing token of that name is rotated.
    If ``days`` is 0, the token does not expire, and if it is ``None``, the node decides."""
    option = Holder(holder).option
    body: dict[str, object] = {"for": holder, "name": name, "may": may, "rotate": replace}
    if minutes:
        body["minutes"] = minutes
    elif days is not None:
        body["days"] = days or None
    if refs:
        body["refs"] = list(map(full_pattern, refs))
    again = f"gitquorum token rotate {name}{option}"
    check_with = f"gitquorum token list{option}, and replace it with: {again}"
    answer = write(url, "POST", "/tokens", body, check_with=check_with, basis=basis)
    if answer.status == 409:
        raise CommandError(f"{holder} has a token {name} already; to replace it: {again}")
    if answer.status == 202:
        raise CommandError(
            f"outcome unknown: {holder} may have a token {name} now, "
            f"but its secret was not received; to replace it: {again}",
            Exit.UNKNOWN,
        )
    return settled(answer, f"{holder} has no new token", TokenMade)
