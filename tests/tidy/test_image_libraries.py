"""The image keeps only some of dulwich's modules, so the product must load no others."""

import re
import subprocess
import sys

from tests import ROOT


def test_the_image_keeps_every_module_of_dulwich_that_the_product_loads():
    exception = r"find dulwich .*\s+! -regex '\.\*/\((\S+)\)\[\.\]"
    (kept,) = re.findall(exception, (ROOT / "Dockerfile").read_text())
    files = (each for name in ("api", "broker", "node") for each in (ROOT / name).rglob("*.py"))
    imported = {
        module
        for file in files
        for module in re.findall(r"(?:from|import) (dulwich[\w.]*)", file.read_text())
    }
    assert "dulwich" not in imported, "import from its modules, so that this test sees them"
    script = f"import sys, {', '.join(imported)}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    modules = {each.removeprefix("dulwich.") for each in loaded if each.startswith("dulwich.")}
    assert modules | {"__init__"} == set(kept.split("|"))
