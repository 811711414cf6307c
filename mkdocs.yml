site_name: kubernetes_controller
site_dir: artifacts/site
use_directory_urls: false
theme: {name: readthedocs, highlightjs: false}
extra_css: [docs/tools/site.css]
plugins: [search]
hooks: [docs/tools/hooks.py] # makes all paths relative to the repository
strict: true
validation: {omitted_files: warn, absolute_links: warn, unrecognized_links: warn, anchors: warn}

nav:
  - Start: README.md
  - Understand: [docs/concepts.md, docs/security.md, docs/performance.md]
  - Install:
      - docs/install.md
      - docs/salt.md
      - docs/salt-settings.md
      - docs/masterless.md
      - docs/air-gap.md
      - docs/external-etcd.md
      - docs/multi-cluster.md
  - Set up:
      - docs/endpoint.md
      - docs/workers.md
      - docs/runtime.md
      - docs/add-ons.md
      - docs/access.md
      - docs/backup.md
      - docs/schedule.md
      - docs/monitoring.md
  - Change:
      - docs/change.md
      - docs/rehearsal.md
      - docs/node-changes.md
      - docs/validate.md
      - docs/flags.md
      - docs/upgrade.md
      - docs/reboot.md
      - docs/controllers.md
      - docs/networking.md
  - Keys: [docs/certificates.md, docs/ca-rotation.md, docs/encryption.md]
  - Repair: [docs/status.md, docs/runbook.md, docs/operations.md, docs/restore.md, docs/eviction.md]
  - Migrate: [docs/adopt.md]
  - Look up:
      - docs/commands.md
      - docs/pillar.md
      - docs/pillar-keys.md
      - pillar.example.md
      - docs/overrides.md
      - docs/preflight.md
      - docs/files.md
      - docs/cis.md
      - docs/compatibility.md
      - CHANGELOG.md
  - Develop: [CONTRIBUTING.md, docs/architecture.md, tests/README.md, tests/bench/README.md, lab/README.md]
