# What tests/soak/mutants changes, and which tests have to notice. Each mutant runs those tests that call its function.
requirements: [mutmut==3.10.0, libcst==1.10.0, coverage==7.18.0]

mutmut:
  # These mostly end in a TypeError, or repeat string.wrap.
  disable_mutation_types: [argument.removal, string.lower, string.upper]
  # Lines of message text.
  do_not_mutate_patterns: ['^\s*raise FormulaError', '^\s*(return )?f?"[^"]* [^"]* [^"]* ']
  pytest_add_cli_args: ["-pno:cacheprovider", "-pno:unraisableexception", --assert=plain, --tb=no]
  timeout_constant: 30 # on a busy machine, a slow test must not pass for an endless loop
  use_git_change_detection: false

areas:
  planning:
    code:
      master/plan.py:
        [mode, rollout, needs, live_releases, target_releases, changes_release, is_healthy, _has_quorum, _is_downgrade,
         replaced, _kept, _without_member, _membership, _workers_cut_off]
    tests: [tests/unit/test_plan.py]
  membership:
    code:
      model/etcd/transition.py: [changes, hindrance, whose, are_others, is_gone, addresses, heard_of, _unwell]
      node/etcd/membership.py: [first_start, _join, _cleared, _may_exist, founding_forbidden, quorum_faults, of_another]
    tests: [tests/unit/test_transition.py, tests/unit/test_membership.py]
  pruning:
    code:
      model/backup.py: [expired, copies, usable, is_foreign, is_ours, _owner]
      system/backups.py: [scan, prune]
      node/generation/store.py: [prune]
    tests: [tests/unit/test_backup_rules.py, tests/privileged/test_generation.py]
  signatures:
    code:
      master/backup/signing.py: [own_signer, ensure_key, sign, signer, trusted, _load, _fingerprint]
      master/backup/reading.py: [_read_part, _unknown_signer]
      master/backup/keys.py: [require, require_either]
      master/backup/catalog.py: [open_backup]
    tests: [tests/privileged/test_backup_files.py]
  rotation:
    code:
      master/pki/rotation.py: [plan, differences, advance, signing, exchanged, unexchanged, exchange, chain, _refuse]
      master/workflows/rotate.py: [steps, rewind]
    tests: [tests/unit/test_rotation.py, tests/unit/test_rewind.py]
