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
umask 022
data=/var/lib/muster-agent
units=/etc/systemd/system

# Finds a damaged token or wrong settings before they replace those of a running agent.
check() {
    set -- "$1" agent run --data "$data" --host host --print-config
    [ ! -e /etc/muster/agent.toml ] || set -- "$@" --config /etc/muster/agent.toml
    "$@" >/dev/null
}

# An earlier agent may not be able to read the folder. The program of `muster host upgrade` counts too.
check_version() {
    offered=$("$1" version | cut -d ' ' -f 2)
    image=$(sed -n 's/^{"image":"sha256:\([0-9a-f]*\)".*/\1/p' "$data/programs/current.json" 2>/dev/null || true)
    for present in "$program" "$data/programs/$image/muster"; do
        [ -O "$present" ] || continue
        version=$("$present" version 2>/dev/null | cut -d ' ' -f 2)
        [ "$(printf '%s\n' "$version" "$offered" | sort -V | tail -n 1)" = "$offered" ] ||
            fail "this machine has muster $version, and the line has only $offered: an admin sets that version with \"muster control set-programs\", and prints a new line"
    done
}

install_program() {
    # One word for each architecture, such as x86_64=SHA256.
    programs='@PROGRAMS@'
    sha256=$(echo "$programs" | tr ' ' '\n' | sed -n "s/^$(uname -m)=//p")
    [ -n "$sha256" ] || fail "the control plane has no program for $(uname -m): an admin adds it with \"muster control set-programs\", and prints a new line"

    mkdir -p /usr/local/bin
    new=$(mktemp /usr/local/bin/.muster.XXXXXX)
    trap 'rm -f "$new"' EXIT
    trap 'exit 1' HUP INT TERM
    # The hash proves the program, so the node's certificate need not be known.
    if command -v curl >/dev/null; then
        curl -fsSgk --retry 5 --connect-timeout 30 --speed-time 60 -o "$new" "$1/install/muster/$sha256"
    else
        wget -q -T 60 --no-check-certificate -O "$new" "$1/install/muster/$sha256"
    fi || fail "could not download the program from $1: run the line again, or print a new one with \"muster host add\""
    echo "$sha256  $new" | sha256sum -c --status || fail 'the download is not the program of the control node: print a new line with "muster host add"'
    chmod 755 "$new"
    "$new" version >/dev/null || fail 'the program does not run on this machine'
    check_version "$new"
    check "$new"
    sync "$new"
    mv "$new" "$program"
}

mkdir -p "$units/multi-user.target.wants"
unit=
for folder in /usr/lib/systemd/system /lib/systemd/system; do
    [ ! -e $folder/muster-agent.service ] || unit=$folder/muster-agent.service
done
if [ -n "$unit" ]; then
    # Files of this script would hide those of the package, and all of its upgrades.
    program=/usr/bin/muster
    removal='apt purge muster'
    "$program" agent wait --help >/dev/null 2>&1 || fail 'the package muster of this machine is too old for this line: upgrade it, and run the line again'
    check "$program"
    [ ! -f $units/muster-agent.service ] || unit=$units/muster-agent.service
    echo "Using the installed package: $("$program" version)"
else
    program=/usr/local/bin/muster
    removal='muster agent uninstall'
    unit=$units/muster-agent.service
    [ "$(readlink $unit)" != /dev/null ] || fail 'the unit is masked: run "systemctl unmask muster-agent" first'
    install_program "$1"
    cat >$unit <<'END'
@UNIT@
END
fi

mkdir -p /etc/muster
[ -e /etc/muster/agent.toml ] || cat >/etc/muster/agent.toml <<'END'
@SETTINGS@
END
others=$(grep -Ev '^MUSTER_(SERVER|TOKEN)=' /etc/muster/agent.env 2>/dev/null || true)
rm -f /etc/muster/agent.env
(umask 077 && printf 'MUSTER_SERVER=%s\nMUSTER_TOKEN=%s\n%s\n' "$2" "$MUSTER_TOKEN" "$others" >/etc/muster/agent.env)
ln -sf "$unit" $units/multi-user.target.wants/

if [ ! -d /run/systemd/system ]; then
    echo 'The agent is installed, but not started: systemd does not run. It starts with the next boot under systemd.'
    exit 0
fi
systemctl daemon-reload
systemctl restart muster-agent
if ! "$program" agent wait --data "$data" --timeout "${MUSTER_WAIT:-45}"; then
    echo "The agent stays installed. \"journalctl -u muster-agent\" shows its log, and \"$removal\" removes it." >&2
    exit 1
fi
