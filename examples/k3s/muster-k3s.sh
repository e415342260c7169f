#!/bin/sh
# Installs, upgrades and removes k3s without internet, as the commands of a muster agent. See docs/kubernetes.md.
#
# Configure k3s in /etc/rancher/k3s/config.yaml: its install script forgets flags that a later run does not repeat.
set -eu

program=/usr/local/bin/k3s
uninstall=/usr/local/bin/k3s-uninstall.sh
data=/var/lib/rancher/k3s
settings=/etc/rancher/k3s
action=${1-}

fail() {
    echo "$*" >&2
    exit 1
}

# MODE FROM TO: replaces a file as a whole, also if the power fails.
put() {
    mkdir -p "$(dirname "$3")"
    install -m "$1" "$2" "$3.new"
    sync "$3.new"
    mv -f "$3.new" "$3"
}

# Lets containerd trust muster's registry. A file with more than the agent's mirror is the operator's.
trust_registries() {
    if [ -z "$MUSTER_REGISTRIES" ]; then return; fi
    put 644 "$MUSTER_REGISTRY_CA" "$settings/muster-ca.pem"
    if grep -qsv -e '^$' -e '^mirrors:$' -e "\"http://${MUSTER_MIRROR:-none}\"" "$settings/registries.yaml"; then return; fi
    {
        echo 'configs:'
        for registry in $MUSTER_REGISTRIES; do
            echo "  \"$registry\": {tls: {ca_file: $settings/muster-ca.pem}}"
        done
    } >"$MUSTER_KUBERNETES_FILES/registries.new"
    put 644 "$MUSTER_KUBERNETES_FILES/registries.new" "$settings/registries.yaml"
}

# The registries under `configs` in a file.
configured() {
    [ ! -e "$1" ] || tr -d "\"'\r" <"$1" | awk '
        /^[^ #]/ { is_inside = $1 == "configs:"; next }
        is_inside && $1 ~ /^[^#].*:$/ {
            match($0, /^ */)
            if (!depth) depth = RLENGTH
            if (RLENGTH == depth) print substr($1, 1, length($1) - 1)
        }'
}

# Lets containerd ask the agent for each image first. Mirrors that the operator has set stay as they are.
use_mirror() {
    file=$settings/registries.yaml
    if [ -z "$1" ] || grep -qsF "http://$1" "$file"; then return; fi
    if grep -Eqs '^["'\'']?mirrors|^ *[{]' "$file"; then
        echo "add the endpoint http://$1 to the mirrors in $file" >&2
        return
    fi
    mkdir -p "$settings"
    (
        # The file may have passwords.
        umask 077
        {
            [ ! -e "$file" ] || cat "$file"
            printf '\nmirrors:\n'
            # "*" does not cover the registries that have settings of their own.
            { echo '*' && configured "$file"; } | sort -u | sed "s|.*|  \"&\": {endpoint: [\"http://$1\"]}|"
        } >"$file.new"
    )
    sync "$file.new"
    mv -f "$file.new" "$file"
}

# Traefik would get all requests to the host's ports 80 and 443, also those for a job that listens there.
skip_traefik() {
    mkdir -p "$data/server/manifests"
    touch "$data/server/manifests/traefik.yaml.skip"
}

# From 1.35 the kubelet does not start with cgroup v1, unless its settings allow it.
check_cgroups() {
    minor=$(echo "$MUSTER_KUBERNETES_VERSION" | cut -d . -f 2)
    if [ "$minor" -lt 35 ] || [ ! -e /sys/fs/cgroup/memory/tasks ]; then return; fi
    grep -Eqrs '^[^#]*(failCgroupV1: *|fail-cgroupv1=)false' "$settings" "$data/agent/etc/kubelet.conf.d" ||
        fail "k3s $MUSTER_KUBERNETES_VERSION needs cgroup v2: boot the host with systemd.unified_cgroup_hierarchy=1"
}

# An upgrade takes the same steps as an installation.
start() {
    files=$MUSTER_KUBERNETES_FILES
    set -- "$files"/k3s-airgap-images-*.tar.zst
    [ -f "$1" ] || fail 'the distribution has no k3s-airgap-images-ARCH.tar.zst'
    [ -f "$files/install.sh" ] || fail 'the distribution has no install.sh'
    found=$("$files/k3s" --version | sed -n 's/^k3s version \([^ ]*\).*/\1/p')
    [ "$found" = "$MUSTER_KUBERNETES_VERSION" ] || fail "the distribution has k3s '$found', not $MUSTER_KUBERNETES_VERSION"
    check_cgroups

    # The archive of each version has the same name, so this also deletes the old one.
    put 644 "$1" "$data/agent/images/$(basename "$1")"
    put 755 "$files/k3s" "$program"
    trust_registries
    use_mirror "${MUSTER_MIRROR-}"
    if [ "$action" = install ]; then skip_traefik; fi
    # The script restarts k3s only if it has changed a file itself, and the program is in place already.
    INSTALL_K3S_SKIP_DOWNLOAD=true INSTALL_K3S_FORCE_RESTART=true sh "$files/install.sh"
}

remove() {
    if [ -x "$uninstall" ]; then
        "$uninstall"
    elif [ ! -d "$data/server/db" ]; then
        # An installation has ended before k3s first started.
        rm -f "$program" "$data"/agent/images/k3s-airgap-images-*
    fi
}

# Any output keeps muster from installing over a Kubernetes that it does not know.
version() {
    if [ -e "$program" ]; then
        "$program" --version || echo 'k3s of an unknown version'
        return
    fi
    # Manifests may be in place before an installation, and a removal leaves empty mount points.
    for sign in "$data/server/db" /var/lib/kubelet /etc/kubernetes /var/lib/rancher/rke2 /var/lib/k0s /var/snap/microk8s; do
        if [ -n "$(ls -A "$sign" 2>/dev/null)" ]; then echo "Kubernetes in $sign"; fi
    done
}

case $action in
    install | upgrade) start ;;
    remove) remove ;;
    version) version ;;
    # For a site that was installed without the mirror. Its pods keep running.
    mirror) use_mirror "${2:-127.0.0.1:740}" && systemctl restart k3s ;;
    *) fail 'usage: muster-k3s install|upgrade|remove|version|mirror' ;;
esac
