#!/bin/sh
# Prints a HostConfig that gives the hosts with the label shop=yes muster-k3s.sh and the settings of agent.toml.
set -eu
cd "$(dirname "$0")"
cat <<END
apiVersion: muster/v1
kind: HostConfig
metadata: {name: k3s}
spec:
  selector: {shop: "yes"}
  settings:
$(sed -n -e "s/^\([a-z_]*\) = \(\[.*\)/    host.kubernetes.\1: '\2'/p" -e 's/^\([a-z_]*\) = /    host.kubernetes.\1: /p' agent.toml)
  files:
    /usr/local/sbin/muster-k3s:
      mode: "0755"
      text: |
$(sed 's/^./        &/' muster-k3s.sh)
END
