# The manual as a site with search: docs/testing.md.
site_name: muster
site_dir: target/site
strict: true
hooks: [packaging/site/hooks.py]
theme:
  name: mkdocs
  color_mode: auto
  user_color_mode_toggle: true
  # It would be loaded from another server.
  highlightjs: false
validation: {omitted_files: warn, absolute_links: warn, unrecognized_links: warn, anchors: warn}
# The site's name leads to this page, which is the README.
not_in_nav: /index.md
nav:
  - Start: [packaging.md, tour.md, getting-started.md, concepts.md, console.md]
  - Deploy:
      [containers.md, compose.md, docker.md, charts.md, rollouts.md, git.md, environments.md, secrets.md, volumes.md, routes.md, networks.md, site-services.md, groups.md,
       tasks.md, databases.md]
  - Operate:
      [cluster.md, onboarding.md, host-configuration.md, network-access.md, infrastructure.md, peers.md, kubernetes.md, proxies.md, remote-access.md,
       backups.md, rehearsals.md, upgrades.md, recovery.md, what-if.md]
  - Monitor: [troubleshooting.md, doctor.md, logs.md, log-sinks.md, usage.md, alerting.md, history.md, monitoring.md]
  - Secure: [roles.md, sign-on.md, audit.md, signatures.md, theft.md]
  - Publish: [images.md, building.md, registry.md, npm.md, catalog.md, releases.md]
  - Reference:
      [cli.md, cli-reference.md, manifests.md, settings.md, rest.md, permissions.md, compose-reference.md, image-format.md, monitoring-reference.md,
       integrations.md, limits.md, job-reasons.md, rejections.md, exit-codes.md, image-violations.md, performance.md, guarantees.md, release-notes.md]
  - Develop: [architecture.md, testing.md]
