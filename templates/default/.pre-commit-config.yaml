# Run `pre-commit install` once; git then runs these hooks before every commit. `runi` must be on the PATH.
repos:
  - repo: local
    hooks:
      - id: runi-fmt
        name: runi fmt
        description: Check that contracts and features have the canonical layout.
        entry: runi fmt --check
        language: system
        files: \.(contract|dsl)$
      - id: runi-check
        name: runi check
        description: Check every contract, feature and herd.
        entry: runi check
        language: system
        files: (\.(contract|dsl|herd)|Runi\.toml)$
        pass_filenames: false
      - id: runi-diff
        name: runi diff
        description: Reject staged changes that break others, unless they are accepted.
        entry: runi diff --staged --exit-on denied
        language: system
        files: (\.(contract|dsl)|Runi\.toml)$
        pass_filenames: false
