"""The table of all commands: the function that implements each one, and its section in
``gitquorum --help``.

A function's parameters are the command's arguments and options (``injection.py``), and its
docstring is the help text.
"""

from typing import Any, override

from node.cli.command.lazy import LazyGroup, SectionedGroup

HELP_OPTIONS = ["--help", "-h"]

LIKELY_MEANT = {
    **dict.fromkeys(("ls", "show", "status"), "gitquorum backup list FOLDER"),
    "check": "gitquorum backup verify FOLDER",
    "create": "gitquorum backup FOLDER",
    "restore": "gitquorum restore FOLDER",
    "help": "gitquorum backup --help",
}
"""Words that users may mistake for subcommands of ``backup``.
If treated as folder names, they would start a full backup."""


class _BackupGroup(LazyGroup):
    """``backup FOLDER`` is short for ``backup make FOLDER``."""

    @override
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if args and args[0] in LIKELY_MEANT:
            ctx.fail(
                f"Did you mean: {LIKELY_MEANT[args[0]]}? For a folder of that name, "
                f"write ./{args[0]}"
            )
        short = args and args[0] not in (*self.commands, *HELP_OPTIONS)
        return super().parse_args(ctx, ["make", *args] if short else args)


def _group(help_: str, cls: type[LazyGroup] = LazyGroup, /, **commands: str) -> LazyGroup:
    """Builds a command group.
    Underscores in command names become hyphens, except for a trailing underscore."""
    return cls(
        help=help_,
        commands={name.rstrip("_").replace("_", "-"): entry for name, entry in commands.items()},
    )


_REPO = SectionedGroup(
    {
        "Create and copy": {
            "create": "repo.repositories:create",
            "fork": "repo.repositories:fork",
            "import": "repo.imports:import_",
            "export": "repo.export:export",
        },
        "Look up": {
            "list": "repo.repositories:show_list",
            "show": "repo.repositories:show",
            "search": "repo.search:search",
            "where": "repo.where:where",
            "reviews": "repo.reviews:reviews",
        },
        "Settings and permissions": {
            "edit": "repo.settings:edit_command",
            "rename": "repo.names:rename",
            "access": "repo.settings:show",
            "grant": "repo.settings:grant",
            "protect": "access.protect:protect",
            "merging": "repo.merging:merging",
            "autolink": "repo.autolinks:autolink",
            "job": "access.jobs:job",
        },
        "Undo and recover": {
            "reflog": "repo.undo:reflog",
            "restore-ref": "repo.undo:restore_ref",
            "recover": "integrity.recover:recover",
            "rescue": "integrity.rescued:rescue",
        },
        "Outposts": {
            "outposts": "repo.outposts:show",
            "conflicts": "repo.outposts:conflicts",
        },
        "Delete": {
            "sweep": "repo.sweep:sweep",
            "delete": "repo.deletion:delete",
            "trash": "repo.names:trash",
            "undelete": "repo.names:undelete",
            "purge": "repo.names:purge",
        },
    },
    help="Manage repositories and their permissions.",
)
_NODE = _group(
    "Add, drain and remove nodes. Changes need a node's private key, "
    "so run them on a node's machine.",
    list="cluster.nodes:show_list",
    add="cluster.nodes:add_node",
    join="deploy.join:join",
    drain="cluster.nodes:drain",
    remove="cluster.removal:remove",
    replace="cluster.replacement:replace_nodes",
    update="cluster.nodes:update_node",
    replicas="cluster.nodes:set_replicas",
    read_replicas="cluster.nodes:set_read_replicas",
    home="cluster.nodes:set_home",
    reset="local.reset:reset",
)
SECTIONS: dict[str, dict[str, str | LazyGroup | None]] = {
    "Get started": {
        "up": "local.up:command",
        "env": "local.shell:env",
        "open": "cluster.browser:open_page",
        "status": "cluster.status:status",
        "down": "local.down:command",
        "manual": "manual:show",
    },
    "Use a remote cluster": {
        "login": "remote.login:login",
        "whoami": "remote.login:whoami",
        "logout": "remote.login:logout",
    },
    "Work with repositories": {
        "repo": _REPO,
        "search": "search:search",
        "lfs": _group(
            "Administer Git LFS files and locks. For daily work, use git lfs.",
            unlock="lfs:unlock",
            prune="lfs:prune",
            missing="repo.missing_files:missing",
        ),
        "proposal": _group(
            "Manage proposals, which are pull requests without a branch.",
            release="proposals:release",
            remove="proposals:remove",
        ),
        "hook": _group(
            "Manage webhooks, which notify other services of repository changes.",
            add="hooks.webhooks:add",
            list="hooks.webhooks:show_list",
            test="hooks.webhooks:test",
            adopt="hooks.webhooks:adopt",
            remove="hooks.webhooks:remove",
            rotate="rotation.rotate:rotate_hook",
        ),
        "push-mirror": _group(
            "Manage push mirrors, which keep a current copy of repositories on another host.",
            add="hooks.push_mirrors:add",
            list="hooks.push_mirrors:show_list",
            token="hooks.push_mirrors:set_token",
            overwrite="hooks.push_mirrors:overwrite",
            retry="hooks.push_mirrors:retry",
            resume="hooks.push_mirrors:resume",
            remove="hooks.push_mirrors:remove",
        ),
        "mail": _group("Test the settings for mail.", test="hooks.mail:test"),
        "quota": _group(
            "Limit the storage of repositories, accounts and groups.",
            set="access.quotas:set_",
            show="access.quotas:show",
            list="access.quotas:show_list",
        ),
        "tx": _group("Show transactions.", show="cluster.transactions:show"),
    },
    "Manage access": {
        "user": _group(
            "Manage accounts for people and bots.",
            add="access.users:add",
            list="access.users:show_list",
            edit="access.users:edit",
            rename="access.renames:user",
            link="access.links:link",
            unlink="access.links:unlink",
            disable="access.offboarding:disable",
            enable="access.users:enable",
            remove="access.offboarding:remove_user",
        ),
        "group": _group(
            "Manage groups. A member's role applies to all of the group's repositories.",
            add="access.groups:add",
            list="access.groups:show_list",
            edit="access.groups:edit",
            rename="access.renames:group",
            set="access.groups:set_member",
            remove="access.offboarding:remove_group",
        ),
        "token": _group(
            "Manage access tokens: your own, unless --user or --repo is given.",
            create="access.tokens:create",
            list="access.tokens:show_list",
            rotate="access.tokens:rotate",
            revoke="access.tokens:revoke_command",
            operator="access.tokens:operator",
        ),
        "key": _group(
            "Manage SSH keys: your own, unless --user or --repo is given.",
            add="access.keys:add",
            list="access.keys:show_list",
            remove="access.keys:remove",
        ),
        "access": _group(
            "Export, import and review accounts, groups and permissions.",
            export="access.transfer:export",
            import_="access.transfer:import_",
            log="access.log:show",
            lost="access.lost:lost",
        ),
        "audit": "audit.audit:audit",
    },
    "Deploy and upgrade": {
        "setup": "setup.setup:setup",
        "uninstall": "setup.uninstall:uninstall",
        "init": "deploy.init:init",
        # Declared in ``node.__main__``, because this package may not import ``node.runtime.serve``.
        "serve": None,
        "node": _NODE,
        "upgrade": _group(
            "Show the versions of the nodes, and finish a rolling upgrade.",
            status="cluster.upgrade:status",
            finalize="cluster.upgrade:finalize",
        ),
        "node-key": "deploy.node_key:node_key",
        "set-public-url": "setup.names:set_public_url",
        "install-certificate": "setup.names:install_certificate",
        "renew-certificate": "local.authority:renew",
        "ca": _group(
            "Rotate the cluster's own certificate authority.", rotate="rotation.rotate:rotate_ca"
        ),
        "ssh": _group(
            "Show and rotate the cluster's SSH host keys.",
            known_hosts="cluster.ssh:known_hosts",
            rotate="rotation.rotate:rotate_ssh",
        ),
    },
    "Diagnose": {
        "doctor": "doctor.run:doctor",
        "logs": "local.logs:show",
        "selfcheck": "cluster.selfcheck:command",
        "verify": "integrity.verify:verify",
    },
    "Back up and recover": {
        "backup": _group(
            "Save all repositories and accounts in a folder or a bucket: gitquorum backup FOLDER.",
            _BackupGroup,
            make="backup.backup:make",
            list_="backup.listing:list_backups",
            verify="backup.verify:verify",
            prune="backup.prune:prune",
            new_secret="backup.secret:create",
        ),
        "schedule-backup": "schedule.schedule:schedule_backup",
        "restore": "backup.restore:restore",
        "take-over": "cluster.takeover:take_over",
        "repair": "integrity.repair:repair",
        "dataloss": "integrity.dataloss:dataloss",
        "rejoin": "integrity.rejoin:rejoin",
    },
    "Test fault tolerance": {
        "kill": "local.faults:kill",
        "start": "local.faults:start",
        "broker": _group(
            "Kill and restart the cluster's own broker, to see how the nodes react.",
            kill="local.faults:kill_broker",
            start="local.faults:start_broker",
        ),
        "link": _group(
            "Cut and restore the link between the regions of a local cluster (up --regions).",
            cut="local.link:cut",
            restore="local.link:restore",
            show="local.link:show",
        ),
        "drill": "drill.drill:command",
    },
}


class RootGroup(SectionedGroup):
    """``gitquorum`` itself, with the commands of ``SECTIONS``."""

    def __init__(self, *, commands: dict[str, Any], **settings: Any) -> None:
        sections = {
            title: {name: entry or commands[name] for name, entry in section.items()}
            for title, section in SECTIONS.items()
        }
        super().__init__(sections, **settings)
