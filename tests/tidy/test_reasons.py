"""Programs decide by codes, and people read sentences.
Only the adapters that are listed here test the text of a message."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

ADAPTERS = {
    "the messages of git": (
        "node/storage/errors.py node/storage/git/process.py "
        "node/storage/git/packs/scratch_repository.py node/service/workers/git.py "
        "node/storage/git/read/upload_pack.py node/storage/git/receive/index_pack.py "
        "node/storage/git/receive/quarantine.py node/storage/git/receive/pack_validator.py "
        "node/cluster/repair/read_repair.py "
        "node/service/workers/objects/scratch.py api/shared/downloads.py "
        "node/cli/deploy/local/git_credentials.py node/storage/git/outgoing.py"
    ),
    "those of SQLite, Docker and graphql-core": (
        "node/storage/journal/errors.py node/cli/deploy/local/docker.py "
        "api/github/graphql/documents.py"
    ),
    "a bucket's refusal, only to quote the permission that it names": "node/storage/s3/refusals.py",
    "the enhanced status code with which a reply in SMTP begins": (
        "node/service/delivery/mail/smtp.py"
    ),
    "sentences that releases send or store without a code": (
        "node/cli/client/sending/push_report.py node/cli/backup/restore/protection.py "
        "node/protocol/model/released_text.py"
    ),
    "the format of a file, a Git commit or a line of output": (
        "node/records/access/credentials/ssh_keys.py node/cli/deploy/local/replace.py "
        "node/storage/journal/startup/recovery.py node/service/metadata/trees.py "
        "node/cli/client/connection/trust.py"
    ),
}
MESSAGE = re.compile(r"(\w+_)?(reason|detail|problem|said|stderr|errors|complaint|verdict)")
SEARCHES = {"startswith", "endswith", "find", "partition", "search", "match", "fullmatch"}


def is_message(node):
    match node:
        case ast.Call(ast.Name("str"), [ast.Name(name)]):
            return name.startswith(("err", "refus", "fail"))
        case (
            ast.Call(ast.Attribute(text, "lower" | "strip" | "decode"))
            | ast.BoolOp(values=[text, *_])
        ):
            return is_message(text)
        case ast.Attribute(attr="message"):
            return True
        case (
            ast.Attribute(attr=name) | ast.Name(name) | ast.Subscript(slice=ast.Constant(str(name)))
        ):
            return MESSAGE.fullmatch(name)
        case ast.Call(ast.Attribute(attr="get"), [ast.Constant(str(name)), *_]):
            return MESSAGE.fullmatch(name)


def strings(node, constants):
    """Returns the strings that an expression spells out, or names as constants.
    An enum's value counts as a sentence."""
    match node:
        case ast.Constant(str() | bytes() as text):
            return [str(text)]
        case ast.Tuple() | ast.Set() | ast.JoinedStr() | ast.MatchValue() | ast.MatchOr():
            return [
                text for each in ast.iter_child_nodes(node) for text in strings(each, constants)
            ]
        case ast.Attribute(attr="value") | ast.Call(ast.Attribute(attr="sentence")):
            return ["a sentence"]
    return constants.get(getattr(node, "id", ""), [])


def imported(statements, own):
    """Returns the constants that these statements take from other files."""
    found = {}
    for statement in statements:
        theirs = own.get(statement.module.replace(".", "/") + ".py", {})
        found |= {each.asname or each.name: theirs.get(each.name, []) for each in statement.names}
    return found


def decisions(sources):
    """Yields the file and line of each test that searches a message, or that compares anything with
    a sentence."""
    nodes = []
    codes = set()
    own = {}
    imports = {}
    for name, source in sources.items():  # keeping the trees of all files would double the time
        tree = ast.parse(source)
        assignments = (each for each in tree.body if isinstance(each, ast.Assign))
        own[name] = {ast.unparse(each.targets[0]): strings(each.value, {}) for each in assignments}
        imports[name] = [each for each in tree.body if isinstance(each, ast.ImportFrom)]
        for node in ast.walk(tree):
            match node:
                case ast.Subscript(ast.Name("Literal")):
                    codes.update(strings(node.slice, {}))
                case ast.Compare() | ast.Match():
                    nodes.append((name, node))
                case ast.Call(ast.Attribute(attr=method)) if method in SEARCHES:
                    nodes.append((name, node))
    constants = {name: imported(imports[name], own) | own[name] for name in sources}
    for name, node in nodes:
        match node:
            case ast.Compare(
                left, [ast.In() | ast.NotIn() | ast.Eq() | ast.NotEq() as test], [right]
            ):
                operands = [left, right]
                searched = [right] if isinstance(test, ast.In | ast.NotIn) else []
            case ast.Call(ast.Attribute(text), arguments):
                operands = searched = [text, *arguments]
            case ast.Match(subject, cases):
                operands = [subject, *(case.pattern for case in cases)]
                searched = []
            case _:
                continue
        texts = {text for each in operands for text in strings(each, constants[name])} - codes
        words = max((len(text.split()) for text in texts), default=0)
        if any(map(is_message, searched)) or words > (1 if any(map(is_message, operands)) else 2):
            yield name, node.lineno


@pytest.mark.slow
def test_only_the_listed_adapters_test_the_text_of_a_message():
    files = (path for folder in ("api", "broker", "node") for path in (ROOT / folder).rglob("*.py"))
    found = dict(decisions({str(path.relative_to(ROOT)): path.read_text() for path in files}))
    assert found.keys() == set(" ".join(ADAPTERS.values()).split()), (
        f"decide by a Reason or an error's type: {found}"
    )


def test_the_check_finds_each_way_to_test_a_message():
    tests = """"outcome unknown" in reason
"repair" in str(error)
"without TLS" not in str(error)
"disk full" in (state["reason"] or "").lower()
first(outcome)[1].startswith(STALE)
outcome.reason.endswith(" exists")
outcome.reason != MEANWHILE
reason in (Abstention.NO_VOTER.value, Abstention.SUPERSEDED.value)
re.search(pattern, body.get("detail"))
match error.message:\n case "too late": pass"""
    tests += "\nfrom b import MEANWHILE, STALE"
    codes = (
        'STALE = ("fetch first", "it does not exist")\nMEANWHILE = "try again"\n'
        'reason == "oversize"\nkind is Kind.ABORTED'
    )
    assert sorted(decisions({"a": tests, "b.py": codes})) == [("a", line) for line in range(1, 11)]
