#!/bin/sh
# Makes a host of this machine: MUSTER_TOKEN=TOKEN sh install.sh URL SERVERS. `muster host add` prints that line.
# A control node fills in the words between @ signs when it serves this file.
set -eu

fail() {
    echo "error: $1" >&2
    exit 1
}

[ "$#${MUSTER_TOKEN:+ token}" = '2 token' ] || fail 'use the line that "muster host add" prints'
[ "$(id -u)" = 0 ] || fail 'run it as root'
# One word for each architecture, such as x86_64=SHA256.
programs='@PROGRAMS@'
sha256=$(echo "$programs" | tr ' ' '\n' | sed -n "s/^$(uname -m)=//p")
[ -n "$sha256" ] || fail "the control plane has no program for $(uname -m): an admin adds it with \"muster control add-program\", and prints a new line"

mkdir -p /usr/local/bin /etc/muster /etc/systemd/system/multi-user.target.wants
new=$(mktemp /usr/local/bin/.muster.XXXXXX)
trap 'rm -f "$new"' EXIT
# The hash proves the program, so the node's certificate need not be known.
if command -v curl >/dev/null; then
    curl -fsSgk --retry 5 -o "$new" "$1/install/muster/$sha256"
else
    wget -q --no-check-certificate -O "$new" "$1/install/muster/$sha256"
fi
echo "$sha256  $new" | sha256sum -c --status || fail 'the download is not the program of the control node'
chmod 755 "$new"
"$new" version >/dev/null || fail 'the program does not run on this machine'
sync "$new"
mv "$new" /usr/local/bin/muster

cat >/etc/systemd/system/muster-agent.service <<'END'
@UNIT@
END
[ -e /etc/muster/agent.toml ] || cat >/etc/muster/agent.toml <<'END'
@SETTINGS@
END
others=$(grep -Ev '^MUSTER_(SERVER|TOKEN)=' /etc/muster/agent.env 2>/dev/null || true)
rm -f /etc/muster/agent.env
(umask 077 && printf 'MUSTER_SERVER=%s\nMUSTER_TOKEN=%s\n%s\n' "$2" "$MUSTER_TOKEN" "$others" >/etc/muster/agent.env)
ln -sf /etc/systemd/system/muster-agent.service /etc/systemd/system/multi-user.target.wants/

if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    systemctl restart muster-agent
    echo 'The agent is started. "journalctl -u muster-agent" shows whether it has joined.'
else
    echo 'The agent is installed, but not started: systemd does not run. It starts with the next boot under systemd.'
fi
