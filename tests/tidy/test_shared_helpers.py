"""Checks that nothing imports a test file.
Helpers that several files use live in ``tests/support``."""

import grimp


def is_test_file(module):
    return module.rpartition(".")[2].startswith("test_")


def test_no_module_imports_a_test_file():
    graph = grimp.build_graph("tests", "bench", cache_dir=None)
    test_files = sorted(filter(is_test_file, graph.modules))
    assert __name__ in test_files

    imports = [
        f"{importer} imports {test_file}"
        for test_file in test_files
        for importer in graph.find_modules_that_directly_import(test_file)
    ]
    assert imports == [], "move the shared helpers to tests/support"
