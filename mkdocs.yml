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

nav: # A page has no label here, so that the sidebar shows its title.
  - README.md
  - Start here:
      - docs/install.md
      - docs/concepts.md
      - docs/production.md
      - docs/change.md
      - docs/status.md
      - docs/reboot.md
      - docs/upgrade.md
      - docs/backup.md
      - docs/restore.md
  - Evaluate:
      - docs/tour.md
      - docs/alternatives.md
      - docs/compatibility.md
      - docs/performance.md
  - Outages:
      - docs/runbook.md
      - docs/runbook-controllers.md
      - docs/runbook-etcd.md
      - docs/runbook-api.md
      - docs/runbook-nodes.md
      - docs/runbook-keys.md
      - docs/runbook-salt.md
      - docs/runbook-by-hand.md
      - docs/operations.md
      - docs/eviction.md
  - Other installations:
      - docs/adopt.md
      - docs/salt.md
      - docs/masterless.md
      - docs/air-gap.md
      - docs/external-etcd.md
      - docs/multi-cluster.md
  - Pods:
      - docs/workers.md
      - docs/pod-network.md
      - docs/network-policy.md
      - docs/dns.md
      - docs/runtime.md
      - docs/add-ons.md
  - Production:
      - docs/endpoint.md
      - docs/access.md
      - docs/pod-security.md
      - docs/schedule.md
      - docs/monitoring.md
      - docs/security.md
      - docs/cis.md
  - Changes:
      - docs/flags.md
      - docs/rehearsal.md
      - docs/node-changes.md
      - docs/waves.md
      - docs/controllers.md
      - docs/networking.md
      - docs/uninstall.md
  - Keys:
      - docs/certificates.md
      - docs/ca-rotation.md
      - docs/encryption.md
  - Look up:
      - docs/glossary.md
      - docs/commands.md
      - docs/pillar.md
      - docs/pillar-keys.md
      - pillar.example.md
      - docs/overrides.md
      - docs/files.md
      - CHANGELOG.md
  - Develop:
      - CONTRIBUTING.md
      - docs/architecture.md
      - tests/README.md
      - tests/bench/README.md
      - lab/README.md
      - SECURITY.md
