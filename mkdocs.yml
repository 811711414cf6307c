site_name: kubernetes_controller
site_dir: artifacts/site
use_directory_urls: false
theme: {name: readthedocs, highlightjs: false}
extra_css: [docs/tools/site.css]
plugins: [search]
markdown_extensions:
  - codehilite: {guess_lang: false, noclasses: true} # highlights while the site is built, so it loads nothing from elsewhere
hooks: [docs/tools/hooks.py] # makes all paths relative to the repository
strict: true
validation: {omitted_files: warn, absolute_links: warn, unrecognized_links: warn, anchors: warn}

nav:
  - Start: README.md
  - Understand:
      - Tour of the lab: docs/tour.md
      - How a rollout works: docs/concepts.md
      - Glossary: docs/glossary.md
      - Alternatives: docs/alternatives.md
      - Security: docs/security.md
      - Performance: docs/performance.md
  - Install:
      - gitfs and spm: docs/install.md
      - Remove everything: docs/uninstall.md
      - Existing Salt setups: docs/salt.md
      - Without a master: docs/masterless.md
      - Mirrors and air gaps: docs/air-gap.md
      - External etcd: docs/external-etcd.md
      - Several clusters: docs/multi-cluster.md
  - Set up:
      - Production checklist: docs/production.md
      - API endpoint: docs/endpoint.md
      - Workers: docs/workers.md
      - Pod network: docs/pod-network.md
      - Runtime and registries: docs/runtime.md
      - DNS: docs/dns.md
      - Add-ons: docs/add-ons.md
      - User access: docs/access.md
      - Backups: docs/backup.md
      - Renewals and drills: docs/schedule.md
      - Monitoring: docs/monitoring.md
  - Change:
      - Roll out a change: docs/change.md
      - Rehearse a change: docs/rehearsal.md
      - How nodes are changed: docs/node-changes.md
      - Waves: docs/waves.md
      - Check a pillar: docs/validate.md
      - Flags and files: docs/flags.md
      - Upgrade: docs/upgrade.md
      - Reboot and patch: docs/reboot.md
      - Wait for storage: docs/storage.md
      - Controllers: docs/controllers.md
      - Ranges, ports and issuers: docs/networking.md
  - Keys:
      - Certificates: docs/certificates.md
      - CA rotation: docs/ca-rotation.md
      - Encryption at rest: docs/encryption.md
  - Repair:
      - Status and repair: docs/status.md
      - Unfinished operations: docs/operations.md
      - Restore: docs/restore.md
      - Evict a machine: docs/eviction.md
  - Runbook:
      - Runbook index: docs/runbook.md
      - Controllers: docs/runbook-controllers.md
      - etcd: docs/runbook-etcd.md
      - API: docs/runbook-api.md
      - Nodes: docs/runbook-nodes.md
      - Keys: docs/runbook-keys.md
      - Salt: docs/runbook-salt.md
      - By hand: docs/runbook-by-hand.md
  - Migrate:
      - Adopt a cluster: docs/adopt.md
  - Look up:
      - Commands: docs/commands.md
      - Write the pillar: docs/pillar.md
      - Pillar keys: docs/pillar-keys.md
      - Example pillar: pillar.example.md
      - Overrides: docs/overrides.md
      - Preflight checks: docs/preflight.md
      - Files: docs/files.md
      - CIS benchmark: docs/cis.md
      - Compatibility: docs/compatibility.md
      - Changelog: CHANGELOG.md
  - Develop:
      - Contributing: CONTRIBUTING.md
      - Report a vulnerability: SECURITY.md
      - Architecture: docs/architecture.md
      - Tests: tests/README.md
      - Benchmarks: tests/bench/README.md
      - Lab: lab/README.md
