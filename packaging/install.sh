#!/bin/sh
# Makes a host of this machine: MUSTER_TOKEN=TOKEN sh install.sh URL SERVERS [--for-image] [--allow PERMISSION...].
# `muster host add` prints that line. Lines are kept for years, so these arguments must keep their meaning.
# A control node fills in the words between @ signs when it serves this file, and appends its signature.
set -eu

fail() {
    echo "error: $1" >&2
    exit 1
}

case $#:${MUSTER_TOKEN:+token}:${3-}:${4-} in
2:token:: | 3:token:--for-image: | *:token:--for-image:--allow | *:token:--allow:*) ;;
*) fail 'use the line that "muster host add" prints' ;;
esac

# Percent-encodes a user and a password, so that curl, wget, systemd and the agent all read the same.
encoded() {
    for byte in $(printf %s "$1" | od -An -v -tx1); do
        case $byte in
        2[5de] | 3[0-9a] | 4[1-9a-f] | 5[0-9af] | 6[1-9a-f] | 7[0-9ae]) printf %b "\\0$(printf %o "0x$byte")" ;;
        *) printf %%%s "$byte" ;;
        esac
    done
}

# As with curl, lower case wins.
https_proxy=${https_proxy:-${HTTPS_PROXY-}}
case ${all_proxy:-${ALL_PROXY-}} in socks*) ;; *) https_proxy=${https_proxy:-${all_proxy:-${ALL_PROXY-}}} ;; esac
case $https_proxy in
*@*)
    login=${https_proxy%@*} scheme=http
    case $login in *://*) scheme=${login%%://*} login=${login#*://} ;; esac
    https_proxy=$scheme://$(encoded "$login")@${https_proxy##*@}
    ;;
esac
no_proxy=$(printf %s "${no_proxy:-${NO_PROXY-}}" | tr -s '[:space:],' ,)
export https_proxy no_proxy

if [ "$(id -u)" != 0 ]; then
    command -v sudo >/dev/null || fail 'run it as root'
    # sudo drops the variables. As arguments, the token and the password would be in its log and in the list of processes.
    printf '%s\n' "$MUSTER_TOKEN" "${MUSTER_TENANT-}" "${MUSTER_WAIT-}" "$https_proxy" "$no_proxy" | sudo sh -c '
        for name in MUSTER_TOKEN MUSTER_TENANT MUSTER_WAIT https_proxy no_proxy; do
            read -r value && if [ -n "$value" ]; then export "$name=$value"; fi
        done && [ "$(id -u)" = 0 ] && exec sh "$@"' sh "$0" "$@"
    exit
fi
umask 022
url=$1 servers=$2
shift 2
for_image=
[ "${1-}" != --for-image ] || { for_image=yes && shift; }
# From here on, the arguments are the permissions.
[ $# = 0 ] || shift
data=/var/lib/muster-agent
units=/etc/systemd/system
[ -z "$for_image" ] || [ ! -e $data/identity ] ||
    fail 'an agent has run on this disk, so an image of it would contain a key: begin with a fresh disk'

# Whether a program takes the first permission. Release 0.17 does not know `managed`.
takes() {
    [ "${2-}" != managed ] || ! "$1" version | grep -q '^muster 0\.17\.'
}

# Finds a damaged token or wrong settings before they replace those of a running agent.
check() {
    checked=$1
    shift
    version=$("$checked" version | cut -d ' ' -f 2)
    case $version in 0.[0-9].* | 0.1[0-6].*)
        fail "muster $version is too old: upgrade the package of this machine, or the programs of the control plane" ;;
    esac
    takes "$checked" "$@" || shift
    [ $# = 0 ] || "$checked" agent allow --check -- "$@"
    set -- "$checked" agent run --data "$data" --host host --print-config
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
            fail "this machine has muster $version, and the line has only $offered: an admin sets that version with \"muster control set-programs\""
    done
}

# Writes a URL to a file, until the link breaks or is silent for so many seconds. The hash proves the program, so the
# certificate may be the node's, a balancer's or a proxy's. In HTTP/2 a ping that waits behind the data ends the download.
fetch() {
    if command -v curl >/dev/null; then
        curl -fsSgk --http1.1 --connect-timeout "$3" --speed-limit 1 --speed-time "$3" -o "$2" "$1"
    else
        wget -q -t 1 -T "$3" --no-check-certificate -O "$2" "$1"
    fi
}

is_whole() {
    echo "$sha256  $part" | sha256sum -c --status
}

# Appends to $part until that is the program. The node compresses from any offset, and gzip unpacks as much as has come.
download() {
    # A link that has worked gets minutes to return, and a wrong address fails soon.
    failures=0 failures_max=3
    ! is_whole || return 0
    while :; do
        before=$(wc -c <"$part")
        : >"$new"
        if fetch "$1/install/muster/$sha256/$before.gz" "$new" $((20 + 10 * failures)) && [ ! -s "$new" ]; then
            # The node has no more bytes.
            rm -f "$part"
            fail 'the download is not the program of the control node: run the line again, or print a new one with "muster host add"'
        fi
        gzip -dc <"$new" >>"$part" 2>/dev/null || true
        ! is_whole || return 0
        after=$(wc -c <"$part")
        if [ "$after" -gt "$before" ]; then
            failures=0 failures_max=12
            echo "The download broke off, and continues after $((after / 1024)) KiB of the program." >&2
            continue
        fi
        failures=$((failures + 1))
        [ "$after" != 0 ] || [ $failures -lt $failures_max ] || rm -f "$part"
        [ $failures -lt $failures_max ] ||
            fail "could not download the program from $1: run the line again to continue, or print a new one with \"muster host add\""
        sleep $((failures * failures / 2))
    done
}

install_program() {
    # One word for each architecture, such as x86_64=SHA256.
    programs='@PROGRAMS@'
    sha256=$(echo "$programs" | tr ' ' '\n' | sed -n "s/^$(uname -m)=//p")
    [ -n "$sha256" ] || fail "the control plane has no program for $(uname -m): an admin adds it with \"muster control set-programs\""

    mkdir -p /usr/local/bin
    new=$(mktemp /usr/local/bin/.muster.XXXXXX)
    trap 'rm -f "$new"' EXIT
    trap 'exit 1' HUP INT TERM
    # It stays after a failure, for the next run.
    part=/usr/local/bin/.muster-$sha256.part
    for other in /usr/local/bin/.muster-*.part; do
        [ "$other" = "$part" ] || rm -f "$other"
    done
    : >>"$part"
    download "$url"
    mv "$part" "$new"
    chmod 755 "$new"
    "$new" version >/dev/null || fail 'the program does not run on this machine'
    check_version "$new"
    check "$new" "$@"
    sync "$new"
    mv "$new" "$program"
}

# Only the download has a time limit, because an interrupted dpkg would need repair.
install_restic() (
    export DEBIAN_FRONTEND=noninteractive http_proxy="${http_proxy:-$https_proxy}"
    set -- apt-get -qq -y --no-install-recommends --no-remove -o Acquire::Retries=1 -o DPkg::Lock::Timeout=60
    timeout 300 "$@" -d install restic || { timeout 300 "$@" update && timeout 300 "$@" -d install restic; } || exit 1
    "$@" --no-download install restic
)

mkdir -p "$units/multi-user.target.wants"
unit=
for folder in /usr/lib/systemd/system /lib/systemd/system; do
    [ ! -e $folder/muster-agent.service ] || unit=$folder/muster-agent.service
done
if [ -n "$unit" ]; then
    # Files of this script would hide those of the package, and all of its upgrades.
    program=/usr/bin/muster
    removal='apt purge muster'
    check "$program" "$@"
    [ ! -f $units/muster-agent.service ] || unit=$units/muster-agent.service
    echo "Using the installed package: $("$program" version)"
else
    program=/usr/local/bin/muster
    removal='muster agent uninstall'
    unit=$units/muster-agent.service
    [ "$(readlink $unit)" != /dev/null ] || fail 'the unit is masked: run "systemctl unmask muster-agent" first'
    install_program "$@"
    cat >$unit <<'END'
@UNIT@
END
fi

mkdir -p /etc/muster
[ -e /etc/muster/agent.toml ] || cat >/etc/muster/agent.toml <<'END'
@SETTINGS@
END
if ! takes "$program" "$@"; then
    (umask 077 && mkdir -p "$data" && : >"$data/allow-managed")
    echo 'This agent takes configurations after its upgrade.'
    shift
fi
# It only adds, so the permissions of an earlier installation stay.
[ $# = 0 ] || "$program" agent allow -- "$@"
# A variable that this shell lacks keeps its value from the last installation.
replaced="MUSTER_SERVER|MUSTER_TOKEN${https_proxy:+|HTTPS_PROXY|https_proxy}${no_proxy:+|NO_PROXY|no_proxy}"
rm -f /etc/muster/agent.env.new
(
    umask 077
    {
        printf 'MUSTER_SERVER=%s\nMUSTER_TOKEN=%s\n' "$servers" "$MUSTER_TOKEN"
        [ -z "$https_proxy" ] || printf 'HTTPS_PROXY=%s\n' "$https_proxy"
        [ -z "$no_proxy" ] || printf 'NO_PROXY=%s\n' "$no_proxy"
        grep -Ev "^[[:space:]]*($replaced)[[:space:]]*=" /etc/muster/agent.env 2>/dev/null || true
    } >/etc/muster/agent.env.new
)
sync /etc/muster/agent.env.new
mv /etc/muster/agent.env.new /etc/muster/agent.env
[ -z "$https_proxy" ] || echo "The agent uses the proxy ${https_proxy##*@}."
ln -sf "$unit" $units/multi-user.target.wants/

if [ -z "$for_image" ] && [ ! -d /run/systemd/system ]; then
    echo 'The agent is installed, but not started: systemd does not run. It starts with the next boot under systemd.'
    exit 0
fi
# It comes first, because the agent of a replacement machine restores at once. The host also works without it.
if ! command -v restic >/dev/null && command -v apt-get >/dev/null; then
    echo 'Installing restic, for backups.'
    install_restic >/dev/null 2>&1 </dev/null || true
fi
command -v restic >/dev/null || echo 'restic is not installed. This host needs it to make and restore backups.'
if [ -n "$for_image" ]; then
    echo 'The agent is installed, and starts at the next boot.'
    exit 0
fi
systemctl daemon-reload
systemctl restart muster-agent
if ! "$program" agent wait --data "$data" --timeout "${MUSTER_WAIT:-90}"; then
    echo "The agent stays installed. \"journalctl -u muster-agent\" shows its log, and \"$removal\" removes it." >&2
    exit 1
fi
