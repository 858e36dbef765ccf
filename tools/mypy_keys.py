"""A mypy plugin that reports an unknown key in ``answer.get("key")``, if ``answer`` is a
``TypedDict``.

mypy itself checks only ``answer["key"]``. Commands use ``get`` for the fields that earlier releases
lack, so after a rename they would silently treat every node as old. ``"key" in answer`` stays
unchecked, because mypy discards a plugin's errors there.
"""

from collections.abc import Callable
from functools import partial

from mypy.errorcodes import TYPEDDICT_ITEM
from mypy.plugin import MethodContext, Plugin
from mypy.plugins.default import DefaultPlugin
from mypy.typeops import try_getting_str_literals
from mypy.types import Type, TypedDictType

Hook = Callable[[MethodContext], Type]


class KnownKeys(Plugin):
    def get_method_hook(self, fullname: str) -> Hook | None:
        if fullname == "typing.Mapping.get":
            return partial(_check_key, DefaultPlugin(self.options).get_method_hook(fullname))
        return None


def _check_key(default: Hook | None, call: MethodContext) -> Type:
    if isinstance(call.type, TypedDictType) and call.args and call.args[0]:
        for key in try_getting_str_literals(call.args[0][0], call.arg_types[0][0]) or ():
            if key not in call.type.items:
                call.api.fail(
                    f'This TypedDict has no key "{key}"', call.context, code=TYPEDDICT_ITEM
                )
    return default(call) if default else call.default_return_type


def plugin(version: str) -> type[Plugin]:
    return KnownKeys
