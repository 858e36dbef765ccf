"""Rows of CSV in which a spreadsheet finds no formula."""

import csv
import io
import re
from collections.abc import Iterable

from node.common.text.printable import printable

_FORMULA = re.compile(r'(^|;)([\s"]*[-+=@])')
"""Matches where a spreadsheet would start a formula.
In many locales, semicolons split cells even inside quotes."""


def csv_row(values: Iterable[object]) -> str:
    """Returns one row with its line break."""
    cells = [
        "" if value is None else _FORMULA.sub(r"\1'\2", printable(str(value))) for value in values
    ]
    quoted = any(";" in cell for cell in cells)
    row = io.StringIO(newline="")
    csv.writer(row, quoting=csv.QUOTE_ALL if quoted else csv.QUOTE_MINIMAL).writerow(cells)
    return row.getvalue()
