#!/bin/sh
# Takes Traefik 3 from PATH, or else from conda-forge. It is one static program.
set -eu
if ! program=$(command -v traefik); then
    folder=$(mktemp -d)
    trap 'rm -rf "$folder"' EXIT
    micromamba create -q -y -p "$folder/env" -c conda-forge traefik=3
    program=$folder/env/bin/traefik
fi
cp "$program" "$MUSTER_OUT/package.exe.$(uname -m)"
