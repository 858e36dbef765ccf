"""Texts that a careless copy would change."""

TITLES = (
    "Fix the total of an invoice",
    'Quote "this" & <b>that</b>, for 100% of `cases`',
    "Größe ändern: 日本語, עברית and 👩‍👩‍👧",
    "--force $(date) \\n {0} %s",
    "A long title " + "é" * 230,
    "Follow up on #1  with two spaces",
)

BODIES = (
    "A plain sentence.",
    "Windows\r\nends its lines\r\n\r\nlike this.",
    "    an indented block\n\n\ttabs, and spaces at the end  \n",
    "<script>alert(1)</script> <img src=x onerror=alert(2)> &amp; [a](javascript:alert(3))",
    "@dana, @sam and @acme/reviewers: see #1, acme/api#1 and !2. Closes #3.",
    "e\u0301 is not \u00e9. \u202eReversed\u202c, \u2028, \ufeff, \x1b[31mred\x1b[0m and 𝔘 🎉",
    "```suggestion\nreturn None\n```\n\n| a | b |\n|---|---|\n| 1 | 2 |\n\n- [x] done",
    '{"json": "\\u0000"} \\ \' " %00 ${HOME}',
    "null",
)

LONGEST = "A log's line, ü\n" * 4096
"""It has as many characters as a text in the cluster may have."""
