# What tests/soak/mutants changes, and which tests have to notice. Each mutant runs those tests that call its function.
# -k leaves out tests that would add seconds to every mutant. Check that it selects a test that you add.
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
      master/controllers/plan.py:
        [rollout, needs, live_releases, target_releases, changes_release, is_healthy, _has_quorum, _is_downgrade,
         replaced, _kept, _without_member, _membership, _workers_cut_off]
    tests: [tests/unit/master/controllers/test_plan.py]
  membership:
    code:
      model/etcd/transition.py: [changes, hindrance, whose, are_others, is_gone, addresses, heard_of, _unwell, interruption_risks]
      model/etcd/first_start.py: [decide, _join, _cleared, _may_exist, forbidden]
      model/etcd/faults.py: [of_another]
    tests: [tests/unit/model/etcd/test_transition.py, tests/unit/model/etcd/test_membership.py]
  pruning:
    code:
      model/backups/backup.py: [expired, copies, usable, is_foreign, is_ours, _owner]
      system/backups.py: [scan, prune]
      machine/generation/store.py: [prune]
      machine/generation/binaries.py: [stale]
    tests:
      - tests/unit/model/backups/test_backup_rules.py
      - tests/privileged/test_backup_files.py
      - tests/privileged/test_generation.py
      - tests/functional/test_states.py
      - -k test_backup_rules or and_prunes or preparing or generations_are_pruned or oldest_releases or killed_download
  signatures:
    code:
      master/backup/signing.py: [own_signer, ensure_key, sign, signers, trusted, _verified, _load, _fingerprint]
      master/backup/reading.py: [_read_part, _unknown_signer]
      model/pki/pem.py: [is_pair]
      master/backup/keys.py: [require, require_either]
      master/backup/catalog.py: [open_backup]
    tests:
      - tests/privileged/test_backup_files.py
      - -k sign or forged or unpack or gives_no_keys or reports_digest
  rotation:
    code:
      master/pki/rotation.py: [plan, differences, advance, signing, exchanged, unexchanged, exchange, chain, _refuse]
      master/rotations/overlap.py: [rewind]
    tests:
      - tests/unit/master/pki/test_rotation.py
      - tests/unit/master/pki/test_rewind.py
      - >-
        -k test_a_plan or each_step or left_out or one_that_is_ahead or cannot_be_rotated or expired_ca or cannot_be_made_is or
        lost_in_the_middle or nobody_trusts and etcd or slowest_controller and front-proxy or
        killed_anywhere or pair_that_is_lost_is or half_a_next or stolen_pair or has_no_stages
  rotation-steps:
    code:
      master/rotations/overlap.py: [_check_pods, authority_of]
    tests:
      - tests/unit/master/workflows/test_workflows.py
      - -k rotate_ca and not overlap
