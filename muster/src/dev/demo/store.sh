#!/bin/sh
# The program of the demo's stores. It logs a piece of $WORK every five seconds, and cannot use a legacy scanner.
set -eu
trap 'exit 0' TERM INT

if [ "${SCANNER:-}" = legacy ]; then
    echo "$SITE: cannot open the scanner: its firmware 1.x is not supported" >&2
    exit 1
fi

count=0
while :; do
    count=$((count + 1))
    echo "$SITE: $WORK $count"
    # The shell handles a signal only between commands, or in `wait`.
    sleep 5 &
    wait $!
done
