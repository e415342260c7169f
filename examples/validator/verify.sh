#!/bin/sh
# Verifies a statement with openssl and jq, and prints it.
#
#   verify.sh ca.pem statement.json
set -eu
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
type=$(jq -r .payloadType "$2")
jq -r .payload "$2" | base64 -d >"$work/payload"
jq -r '.signatures[0].sig' "$2" | base64 -d >"$work/signature"
openssl x509 -in "$1" -pubkey -noout >"$work/key"
{ printf 'DSSEv1 %d %s %d ' "${#type}" "$type" "$(wc -c <"$work/payload")"; cat "$work/payload"; } |
    openssl dgst -sha256 -verify "$work/key" -signature "$work/signature" >&2
jq . "$work/payload"
