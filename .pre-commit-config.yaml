# The hooks call tests/run, so they use the same versions of all tools as CI.
default_install_hook_types: [pre-commit, pre-push]
repos:
  - repo: local
    hooks:
      - id: lint
        name: lint, types and docs
        entry: tests/run --lint
        language: script
        pass_filenames: false
        stages: [pre-commit]
      - id: quick
        name: quick tests
        entry: tests/run --quick
        language: script
        pass_filenames: false
        stages: [pre-push]
