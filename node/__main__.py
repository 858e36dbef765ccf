"""The command ``gitquorum`` (also ``python -m node``): reads the global options, and turns failures
into exit codes.

No other module imports this one. ``node.cli.command.commands`` lists the commands. Only the one
that runs is imported, so that ``gitquorum status`` does not wait for a web framework to load.
"""

import gc
import sys
from pathlib import Path
from typing import Annotated

import typer

from node import __version__
from node.cli.client.errors import CommandError, ConsentNeeded, Exit
from node.cli.command.commands import HELP_OPTIONS, RootGroup
from node.cli.command.help import Command
from node.cli.command.lazy import resume_collection
from node.cli.deploy.local.home import FOLDER, Home
from node.common.platform import console
from node.common.text.printable import printable_lines
from node.common.text.shell import command_line

app = typer.Typer(
    name="gitquorum",
    cls=RootGroup,
    description=(
        "A replicated Git server. A push is acknowledged once a quorum of nodes has stored it."
    ),
    epilog=(
        "Exit codes: 0 done, 1 failed, 2 usage error, 3 not found, 4 unavailable or aborted, "
        "5 outcome unknown."
    ),
    context_settings={"help_option_names": HELP_OPTIONS},
    add_completion=False,
    pretty_exceptions_enable=False,
    rich_markup_mode="rich",
)


def _print_version(asked: bool) -> None:
    if asked:
        typer.echo(f"gitquorum {__version__}")
        raise typer.Exit


@app.callback()
def settings(
    context: typer.Context,
    directory: Annotated[
        Path,
        typer.Option(
            "--directory",
            "-C",
            envvar="GITQUORUM_HOME",
            metavar="FOLDER",
            description="Folder of the cluster: nodes, keys, repositories and logs.",
        ),
    ] = Path(FOLDER),
    version: Annotated[
        bool,
        typer.Option(
            "--version",
            description="Print the version and exit.",
            is_eager=True,
            callback=_print_version,
        ),
    ] = False,
) -> None:
    home = Home(directory)
    source = context.get_parameter_source("directory")
    named = source is None or source.name != "DEFAULT"
    if not named:
        home.check_found()
    # A node needs neither the user's credentials nor the command's HTTP client.
    if context.invoked_subcommand != "serve":
        from node.cli.command.own_folder import use_folder
        from node.cli.deploy.machine_node import choose_home

        use_folder(context, choose_home(home, context.invoked_subcommand, named=named), named=named)


@app.command(cls=Command)
def serve(
    config: Annotated[
        Path,
        typer.Option(
            "--config", metavar="FILE", description="Configuration file of the node (TOML)."
        ),
    ],
    log: Annotated[
        Path | None,
        typer.Option(
            "--log",
            metavar="FILE",
            description="Write the log to this file. At 16 MiB it is renamed to FILE.1.",
        ),
    ] = None,
) -> None:
    """Run one node in the foreground until SIGTERM or SIGINT."""
    from node.runtime.serve import serve as run

    resume_collection()
    run(config, log)


def main(arguments: list[str] | None = None) -> int:
    """Runs the command. Every expected failure becomes one line on stderr and an exit code."""
    # If arguments are passed, the process belongs to the caller, so the GC must stay on.
    if arguments is None:
        gc.disable()  # ``resume_collection`` re-enables the GC after the imports
        console.prepare()
        arguments = console.arguments()
    try:
        app(arguments, standalone_mode=True)
    except SystemExit as ended:
        return ended.code if isinstance(ended.code, int) else Exit.FAILED
    except ConsentNeeded as error:
        return _report(f"{error}{_consenting(arguments)}", error.code)
    except CommandError as error:
        return _report(str(error), error.code)
    except KeyboardInterrupt:
        return _report("interrupted", Exit.FAILED)
    except Exception as error:
        return _report(*_explained(error))
    return Exit.OK


def _consenting(arguments: list[str]) -> str:
    """Returns the end of a message that repeats the command with ``--yes``.
    It is empty if a URL may contain a password."""
    if any("://" in word and "@" in word for word in arguments):
        return ""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    return f": {command_line(('gitquorum', *arguments[:end], '--yes', *arguments[end:]))}"


def _explained(error: Exception) -> tuple[str, Exit]:
    """Returns the message and exit code of an expected error, and re-raises other errors.
    Imports are deferred for speed."""
    from pydantic import ValidationError

    from node.cli.client.connection import proxy
    from node.cli.client.rest import NodeSilent
    from node.common.ports.errors import NodeError
    from node.common.text.files import InvalidFile

    if isinstance(error, NodeSilent):
        advice = proxy.advice(error.url) if error.may_need_proxy else ""
        return f"{error}{advice}", Exit.UNAVAILABLE
    if isinstance(error, ValidationError):
        from node.config import plain

        return f"the configuration is wrong: {plain(error)}", Exit.USAGE
    if isinstance(error, NodeError | InvalidFile | OSError):
        return str(error), Exit.FAILED
    raise error


def _report(line: str, code: Exit) -> int:
    sys.stderr.write(f"gitquorum: {printable_lines(line)}\n")
    return int(code)


if __name__ == "__main__":
    sys.exit(main())
