# shellcheck shell=bash
# Lets the tests find the parts that `install` has put into the build folder. Source it in the repository's root.
parts="$(realpath -m "${CARGO_TARGET_DIR:-target}")/gate"
export PATH="$parts/kubernetes/bin:$parts/clients:$parts/python/bin:$parts/prometheus/usr/bin:$parts/nextest/bin:$PATH"
# With MUSTER_OLD_RESTIC set, the tests use restic 0.14.
if [ -n "${MUSTER_OLD_RESTIC:-}" ]; then PATH="$parts/old-restic/usr/bin:$PATH"; fi
export MUSTER_DEBIAN_TREE="${MUSTER_DEBIAN_TREE:-$parts/debian.tar}"
export MUSTER_COMPOSE_IMAGES="${MUSTER_COMPOSE_IMAGES:-$parts/compose-images}"
export MUSTER_MACHINE="${MUSTER_MACHINE:-$parts/machine}"
