"""Rewrites a module so that mypyc can compile all of it. The logic of the rules and invariants stays the same.

mypyc does not compile dataclasses, ``NewType`` or module constants, and the simulation spends much of its time on
them. So they are rewritten as plain classes, aliases and ``Final`` names.
"""

import ast
from dataclasses import dataclass

PRELUDE = """
from functools import lru_cache
from typing import Final, final
from mypy_extensions import mypyc_attr
from native_fields import replaced_fields, shown_fields
"""
SUPPORT = """
from typing import Any, TypeVar
T = TypeVar("T")

def replaced_fields(original: T, /, **changes: Any) -> T:
    kind: Any = type(original)
    made: T = kind(*[changes.pop(name) if name in changes else getattr(original, name) for name in kind.__match_args__])
    assert not changes
    return made

def shown_fields(value: Any) -> str:
    return f"{type(value).__name__}({', '.join([f'{name}={getattr(value, name)!r}' for name in value.__match_args__])})"
"""
"""The source of the module ``native_fields``, which implements ``replace`` and ``repr`` for the rewritten classes."""
FOREIGN = ("AssertionError", "Table[")
"""Base classes that mypyc's native classes cannot inherit from."""
EQUALITY = """
def __eq__(self, other: object) -> bool: return isinstance(other, Mapping) and dict(self.items()) == dict(other.items())
def __ne__(self, other: object) -> bool: return not self.__eq__(other)
"""
"""mypyc ignores an ``__eq__`` inherited from ``Mapping``, and would compare objects by identity."""
CACHED = {"check_node_id", "check_txn_id", "check_oid", "check_digest", "check_stored_ref", "digest_of", "oid"}
"""Pure functions whose results are cached. Their arguments are strings."""
CACHED_PROPERTIES = {"Register": "value", "VoterSet": "digest"}
"""Properties that can be cached, because each is the digest of an immutable object."""


def rewritten(source: str) -> str:
    module = _Rewriter().visit(ast.parse(source))
    module.body = [*ast.parse(PRELUDE).body, *map(_constant, module.body)]
    return ast.unparse(ast.fix_missing_locations(module)) + "\n"


def _constant(statement: ast.stmt) -> ast.stmt:
    match statement:
        case ast.Assign([ast.Name(name)], ast.Call(ast.Name("NewType"), [_, base])):
            return _parsed(f"{name} = {ast.unparse(base)}")
        case ast.Assign([ast.Name(name)], value) if name.isupper() and len(name) > 1:
            return _parsed(f"{name}: Final = {ast.unparse(value)}")
        case ast.AnnAssign(ast.Name(name), kind, ast.expr() as value) if name.isupper():
            return _parsed(f"{name}: Final[{ast.unparse(kind)}] = {ast.unparse(value)}")
    return statement


class _Rewriter(ast.NodeTransformer):
    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        self.generic_visit(node)
        match node.value:
            case ast.Constant():
                return ast.Pass()
            case ast.Call(ast.Attribute(ast.Name("object"), "__setattr__"), [_, ast.Constant(str(name)), value]):
                return _parsed(f"self.{name} = {ast.unparse(value)}")
        return node

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        del node.decorator_list[1:]  # mypyc cannot cache a class method
        if node.name in CACHED:
            node.decorator_list.append(_expression("lru_cache(maxsize=512)"))
        return self.generic_visit(node)

    def visit_Constant(self, node: ast.Constant) -> ast.AST:
        if isinstance(node.value, str) and any(0xD800 <= ord(each) <= 0xDFFF for each in node.value):
            return _expression(f"''.join(map(chr, {list(map(ord, node.value))}))")  # mypyc refuses surrogates in literals
        return node

    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        match node:
            case ast.Call(ast.Name("replace")):
                node.func = ast.Name("replaced_fields")
            case ast.Call(ast.Name("isinstance"), [_, ast.BinOp() as union]):
                node.args[1] = ast.Tuple(_members(union))
        return node

    def visit_ClassDef(self, node: ast.ClassDef) -> ast.AST:
        self.generic_visit(node)
        bases = [ast.unparse(base) for base in node.bases]
        if any(base.startswith(FOREIGN) for base in bases):
            node.decorator_list.append(_expression("mypyc_attr(native_class=False)"))
            node.body += ast.parse("" if bases == ["AssertionError"] else EQUALITY).body
            return node
        if bases == ["Enum"]:
            node.body += ast.parse("__hash__ = object.__hash__  # as good as the inherited one, and written in C").body
        node.body = [each for each in node.body if not ast.unparse(each).startswith("__slots__")]
        options = " ".join(map(ast.unparse, [*node.decorator_list, *node.keywords]))
        if "dataclass" in options or bases == ["Struct"]:
            fields = [_Field.of(each) for each in node.body if isinstance(each, ast.AnnAssign)]
            node.body = [each for each in node.body if not isinstance(each, ast.AnnAssign)]
            own = {each.name for each in node.body if isinstance(each, ast.FunctionDef)}
            added = ast.parse(_methods(node.name, fields, options, "__post_init__" in own)).body
            node.body[:0] = [each for each in added if getattr(each, "name", "") not in own]
            if name := CACHED_PROPERTIES.get(node.name):
                _cache(node, name)
            node.decorator_list, node.keywords = [ast.Name("final")], []
            node.bases = [] if bases == ["Struct"] else node.bases
        return node


@dataclass(frozen=True)
class _Field:
    name: str
    kind: str
    default: str = ""
    factory: str = ""
    given: bool = True
    """Whether the field is an argument of the constructor and takes part in comparisons."""

    @classmethod
    def of(cls, declared: ast.AnnAssign) -> "_Field":
        name, kind = ast.unparse(declared.target), ast.unparse(declared.annotation)
        match declared.value:
            case ast.Call(ast.Name("field"), [], keywords):
                said = {each.arg: ast.unparse(each.value) for each in keywords}
                factory = said.get("default_factory", "")
                made = factory.removeprefix("lambda: ") if factory.startswith("lambda") else factory and f"{factory}()"
                return cls(name, kind, said.get("default", ""), made, said.get("init") != "False")
            case None:
                return cls(name, kind)
        return cls(name, kind, ast.unparse(declared.value))

    @property
    def argument(self) -> str:
        if self.factory:
            return f"{self.name}: {self.kind} | None = None"
        return f"{self.name}: {self.kind}" + (f" = {self.default}" if self.default else "")

    @property
    def stored(self) -> str:
        return f"self.{self.name} = " + (
            f"{self.factory} if {self.name} is None else {self.name}" if self.factory else self.name
        )

    @property
    def equal(self) -> str:
        ours, theirs = f"self.{self.name}", f"other.{self.name}"
        return f"{ours} == {theirs}" if self.kind in ("int", "float", "bool") else f"({ours} is {theirs} or {ours} == {theirs})"


def _methods(name: str, fields: list[_Field], options: str, checked: bool) -> str:
    """Returns the source of the methods that ``dataclass`` would add."""
    given = [each for each in fields if each.given]
    names = [each.name for each in given]
    lines = [
        *(f"{each.name}: {each.kind}" for each in fields),
        f"__match_args__: Final = {tuple(names)!r}",
        f"def __init__(self, {', '.join(each.argument for each in given)}) -> None:",
        *(f"    {each.stored}" for each in given),
        "    self.__post_init__()" if checked else "    pass",
        "def __repr__(self) -> str: return shown_fields(self)",
    ]
    if "eq=False" not in options:
        equal = " and ".join([f"isinstance(other, {name})", *(each.equal for each in given)])
        lines.append(f"def __eq__(self, other: object) -> bool: return self is other or ({equal})")
        if "frozen=True" in options:
            lines.append(f"def __hash__(self) -> int: return hash(({''.join(f'self.{each}, ' for each in names)}))")
    if "order=True" in options:
        for method, sign in {"lt": "<", "le": "<=", "gt": ">", "ge": ">="}.items():
            lines.append(f"def __{method}__(self, other: '{name}') -> bool:")
            lines += (f"    if self.{each} != other.{each}: return self.{each} {sign} other.{each}" for each in names)
            lines.append(f"    return {'=' in sign}")
    return "\n".join(lines)


def _cache(owner: ast.ClassDef, name: str) -> None:
    methods = {each.name: each for each in owner.body if isinstance(each, ast.FunctionDef)}
    methods["__init__"].body.insert(0, _parsed("self._digest_known = ''"))
    methods[name].name = "_digest_computed"
    body = "self._digest_known = known = self._digest_known or self._digest_computed; return known"
    owner.body.append(_parsed(f"@property\ndef {name}(self) -> str: {body}"))


def _members(union: ast.expr) -> list[ast.expr]:
    return [*_members(union.left), *_members(union.right)] if isinstance(union, ast.BinOp) else [union]


def _expression(text: str) -> ast.expr:
    return ast.parse(text, mode="eval").body


def _parsed(line: str) -> ast.stmt:
    return ast.parse(line).body[0]
