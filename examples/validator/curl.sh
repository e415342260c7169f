#!/bin/sh
# A validator of curl and jq: tests one version, if one waits.
#
#   MUSTER_URL=https://10.0.0.1:7402 MUSTER_TENANT=east MUSTER_API_TOKEN=... curl.sh PRODUCT COMMAND..
#
# The command finds the version's blobs in MUSTER_ARTIFACTS, named by digest, and writes JUnit files to MUSTER_RESULTS.
set -eu
product=$1
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# In a file, so that the list of processes does not show it.
echo "Authorization: Bearer $MUSTER_API_TOKEN" >"$work/token"
unset MUSTER_API_TOKEN

# Writes the answer to $work/answer.
call() {
    path=$1
    shift
    curl -sS --fail-with-body --retry 5 -H "@$work/token" ${MUSTER_CA_FILE:+--cacert "$MUSTER_CA_FILE"} \
        -o "$work/answer" "$@" "$MUSTER_URL/v1/Validations/$path" || { cat "$work/answer" >&2; exit 1; }
}
encoded() { jq -rn --arg text "$1" '$text | @uri'; }

id="$(date +%s)000-$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')"
call "Next?tenant=$MUSTER_TENANT&product=$product&request_id=$id" -X POST
run=$(jq -r '.run | @uri' "$work/answer")
[ -n "$run" ] || { echo "no version of $product waits"; exit 0; }
MUSTER_VERSION=$(jq -r .version "$work/answer")
export MUSTER_VERSION MUSTER_ARTIFACTS="$work/artifacts" MUSTER_RESULTS="$work/results"
mkdir "$MUSTER_ARTIFACTS" "$MUSTER_RESULTS"
for digest in $(jq -r '.artifacts[] | .digest, .parts[]' "$work/answer"); do
    call "Download?resource=$run&digest=$digest" -H 'Accept: application/octet-stream'
    mv "$work/answer" "$MUSTER_ARTIFACTS/$digest"
done

call "Report?resource=$run&phase=running" -X POST
if "$@" >"$MUSTER_RESULTS/log" 2>&1; then result=success; else result=failure; fi

part=4194304
for file in "$MUSTER_RESULTS"/*; do
    offset=0
    while [ -f "$file" ] && [ "$offset" -lt "$(wc -c <"$file")" ]; do
        tail -c "+$((offset + 1))" "$file" | head -c "$part" >"$work/part"
        call "Upload?resource=$run&name=$(encoded "${file##*/}")&offset=$offset" \
            -H 'Content-Type: application/octet-stream' --data-binary "@$work/part"
        offset=$((offset + part))
    done
done
call "Report?resource=$run&phase=$result&no_logs_reason=no+output" -X POST
echo "$product@$MUSTER_VERSION: $result"
[ "$result" = success ]
