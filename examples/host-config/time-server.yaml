# Each host takes its time from the server in the label `ntp`, which it may inherit from its site or region.
apiVersion: muster/v1
kind: HostConfig
metadata: {name: time-server}
spec:
  all: true
  files:
    /etc/systemd/timesyncd.conf.d/muster.conf:
      text: |
        [Time]
        NTP=${host.labels.ntp:-pool.ntp.org}
  reload: systemctl try-restart systemd-timesyncd
