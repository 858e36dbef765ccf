"""Refuses a push with LFS pointers to missing files, if the repository has ever had a large file (L4)."""

from node.ports.objects import Quarantine
from node.protocol.model.names import RepositoryName
from node.replica.registry import Registry
from node.service.write.revalidation import Revalidation

OPTION = b"missing-files"
"""``git push -o missing-files`` lets such a push through."""


async def lacking_files(registry: Registry, name: RepositoryName, quarantine: Quarantine, revalidation: Revalidation) -> str:
    """Return why the push is refused, or "". Pointers that the repository already has are ignored, because git adds delta bases
    to a pack."""
    pointers = await quarantine.pointers()
    register = (await registry.get(name.key)).register
    if any(file not in register.files for file in pointers.values()):
        await revalidation.moved()
        register = (await registry.get(name.key)).register
    lacking = {oid: file for oid, file in pointers.items() if file not in register.files}
    if lacking:
        staying = [each.pack for each in register.packs.values() if each.version > register.marked]
        known = await quarantine.known(lacking, staying)
        if files := {file for oid, file in lacking.items() if oid not in known}:
            what = f"large file {min(files)[:10]} " + (f"and {len(files) - 1:,} more were" if len(files) > 1 else "was")
            advice = f"run git lfs install, and push again; if a file is lost for good, push with -o {OPTION.decode()}"
            return f"{what} not uploaded: {advice}{revalidation.lag_note}"
    return ""
