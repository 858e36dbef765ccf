# The checks of `make lint`, with the locked tools that it installs in .venv.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/ruff check --fix --force-exclude
        language: system
        types: [python]
        require_serial: true

      - id: ruff-format
        name: ruff format
        entry: .venv/bin/ruff format --force-exclude
        language: system
        types: [python]
        require_serial: true

      - id: djhtml
        name: djhtml
        entry: .venv/bin/python -m djhtml --tabwidth 2
        language: system
        files: /templates/.*\.html$

      # A change to one module can break another, so these two check the whole program.
      - id: mypy
        name: mypy
        entry: .venv/bin/python -m mypy
        language: system
        files: ^((node|broker|api|tools)/.*\.py|pyproject\.toml)$
        pass_filenames: false

      - id: import-contracts
        name: import contracts
        entry: .venv/bin/lint-imports
        language: system
        files: ^((node|broker|api)/.*\.py|pyproject\.toml)$
        pass_filenames: false
