"""Prints the interface of the installed gitquorum, one fact per line: commands, flags, settings,
and one function signature.

To describe a release, run this file by its path with that release's Python interpreter.
"""

import inspect
import json
import sys

import typer

from broker.topology import definitions
from node.__main__ import app
from node.config import Config


def commands(command, path):
    yield f"command {path}"
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    for count in range(sum(each.required for each in arguments), len(arguments) + 1):
        yield f"command {path} takes {count} arguments"
    options = [each for each in command.params if each not in arguments]
    yield f"command {path} requires {sorted(each.opts[0] for each in options if each.required)}"
    for option in options:
        for flag in (*option.opts, *option.secondary_opts):
            yield f"command {path} {flag}{'' if option.is_flag else ' VALUE'}"
        if option.multiple:
            yield f"command {path} {option.opts[0]} repeats"
        if option.envvar:
            yield f"command {path} reads ${option.envvar}"
    for name, child in getattr(command, "commands", {}).items():
        yield from commands(child, f"{path} {name}")


def settings(schema, path, types):
    for name, field in schema.get("properties", {}).items():
        yield f"setting {path}{name}"
        if name not in schema.get("required", ()):
            yield f"setting {path}{name} is optional"
        if not path and field.get("default") is not None:
            yield f"value {name} = {json.dumps(field['default'])}"
        yield from settings(field, f"{path}{name}.", types)
    yield from (f"setting {path[:-1]} may be {value}" for value in schema.get("enum", ()))
    referenced = types.get(schema.get("$ref", "").rpartition("/")[2])
    for inner in filter(None, (referenced, schema.get("items"), *schema.get("anyOf", ()))):
        yield from settings(inner, path, types)


def function():
    name = "function broker.topology.definitions"
    for position, parameter in enumerate(inspect.signature(definitions).parameters.values()):
        yield f"{name} takes {parameter.name}" + (
            "" if parameter.kind is parameter.KEYWORD_ONLY else f" at {position}"
        )
    yield from (
        f"{name} returns {key}"
        for key in definitions(["node-1"], {"node-1": "password"}, 100, queue_type="quorum")
    )


if __name__ == "__main__":
    schema = Config.model_json_schema()
    facts = (
        *commands(typer.main.get_command(app), "gitquorum"),
        *settings(schema, "", schema["$defs"]),
        *function(),
    )
    sys.stdout.write("\n".join(facts))
