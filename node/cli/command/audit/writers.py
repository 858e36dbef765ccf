"""The three output formats of an audit. Each line is written immediately, so years of history need
not fit into memory."""

import csv
import json
import sys
from collections.abc import Iterable

from node.cli.command.output import Output, json_pieces, table
from node.cli.diagnose.audit.lines import FIELDS, Line
from node.common.text.csv_rows import csv_row
from node.common.text.printable import printable


class Text:
    def __init__(self) -> None:
        self._output = Output()

    def line(self, line: Line) -> None:
        if line["problem"]:
            sys.stdout.write(
                printable(
                    f"NOT PROVEN           {line['repository']} version {line['version']}: "
                    f"{line['problem']}"
                )
                + "\n"
            )
            return
        repository = (
            f"{line['name']} (ID {line['repository']})" if "name" in line else line["repository"]
        )
        if "former" in line:
            repository += " (before the restore)"
        columns = (
            f"{line['time'][:19].replace('T', ' ')}  {line['who']:<20}  {line['node']:<8}  "
            f"{repository:<20}"
        )
        sys.stdout.write(printable(f"{columns}  {line['what']} {line['change']}".rstrip()) + "\n")

    def end(
        self, accounts: Iterable[Line], tokens: Iterable[Line], disk: Line, verified: Line
    ) -> None:
        sys.stdout.write("\n")
        rows = [
            (_account(each), each["kind"], each["state"], ", ".join(each["rights"]))
            for each in accounts
        ]
        self._output.result(None, table(("account", "kind", "state", "has"), rows))
        sys.stdout.write("\n")
        held = [
            (*(t[k] for k in ("token", "may", "made")), _age(t), t["ends"] or "never", t["made_by"])
            for t in tokens
        ]
        self._output.result(
            None, table(("token", "may", "made", "age", "expires", "made by"), held)
        )
        state = {True: "encrypted", False: "not encrypted", None: "encryption unknown"}
        sys.stdout.write(f"\ndisk of {disk['node']}: {state[disk['encrypted']]}\n")


def _account(account: Line) -> str:
    former = account.get("former_names")
    if former:
        return f"{account['account']} (formerly {', '.join(former)})"
    return str(account["account"])


def _age(token: Line) -> str:
    return "" if token["age_days"] is None else f"{token['age_days']} days"


class Json:
    """Writes one JSON document, with one change per line."""

    def __init__(self) -> None:
        self._before = '{"changes": [\n'

    def line(self, line: Line) -> None:
        sys.stdout.write(self._before + json.dumps(line))
        self._before = ",\n"

    def end(
        self, accounts: Iterable[Line], tokens: Iterable[Line], disk: Line, verified: Line
    ) -> None:
        begun = "" if self._before == ",\n" else self._before
        rest = {"accounts": [*accounts], "tokens": [*tokens], "disk": disk, "verified": verified}
        pieces = json_pieces(rest)
        sys.stdout.write(f"{begun}],\n{next(pieces)[1:]}")
        sys.stdout.writelines(pieces)
        sys.stdout.write("\n")


class Csv:
    """Writes the changes as CSV. The lists of accounts and tokens are omitted, because they would
    need different columns."""

    def __init__(self) -> None:
        csv.writer(sys.stdout).writerow(FIELDS)

    def line(self, line: Line) -> None:
        sys.stdout.write(csv_row(line.get(field) for field in FIELDS))

    def end(
        self, accounts: Iterable[Line], tokens: Iterable[Line], disk: Line, verified: Line
    ) -> None:
        pass
