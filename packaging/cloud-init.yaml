#cloud-config
write_files:
  - path: /etc/muster/first-boot.sh
    permissions: "0600"
    content: |
      #export HTTPS_PROXY=http://proxy.example.com:3128
      # cloud-init writes this file again when a disk moves to another machine.
      if [ ! -e /var/lib/muster-agent/identity ]; then
        @LINE@ || exit 1
      fi
      # From here on the agent retries by itself, without another download.
      systemctl daemon-reload && systemctl start muster-agent && sync || exit 1
      if command -v restic >/dev/null || ! command -v apt-get >/dev/null; then
        rm -f /etc/systemd/system/muster-restic.service
      else
        systemctl enable --now --no-block muster-restic.service
      fi
      rm -f /etc/systemd/system/multi-user.target.wants/muster-first-boot.service
      rm -f /etc/systemd/system/muster-first-boot.service /etc/muster/first-boot.sh
  - path: /etc/systemd/system/muster-first-boot.service
    content: |
      [Unit]
      Description=Installation of the muster agent
      After=network.target
      StartLimitIntervalSec=0

      [Service]
      EnvironmentFile=-/etc/environment
      ExecStart=/bin/sh /etc/muster/first-boot.sh
      Restart=on-failure
      RestartSec=30
      PrivateTmp=yes
      StandardOutput=journal+console

      [Install]
      WantedBy=multi-user.target
  - path: /etc/systemd/system/muster-restic.service
    content: |
      [Unit]
      Description=Installation of restic, which failed at the first boot
      After=network.target
      StartLimitIntervalSec=0

      [Service]
      Environment=DEBIAN_FRONTEND=noninteractive
      EnvironmentFile=-/etc/environment
      EnvironmentFile=/etc/muster/agent.env
      UnsetEnvironment=MUSTER_TOKEN
      ExecStart=/bin/sh -c 'export http_proxy=$${http_proxy:-$$HTTPS_PROXY} https_proxy=$${https_proxy:-$$HTTPS_PROXY}; \
        command -v restic || { apt-get -qq update; apt-get -qq -y --no-install-recommends --no-remove install restic; } \
        && rm -f /etc/systemd/system/multi-user.target.wants/%n /etc/systemd/system/%n'
      Restart=on-failure
      RestartSec=600

      [Install]
      WantedBy=multi-user.target
runcmd:
  - [systemctl, enable, --now, --no-block, muster-first-boot.service]
