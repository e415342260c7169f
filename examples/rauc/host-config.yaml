# The hosts with the label system=rauc update and commit their system with muster-rauc.
apiVersion: muster/v1
kind: HostConfig
metadata: {name: rauc}
spec:
  selector: {system: rauc}
  settings:
    host.reboot_command: systemctl reboot
    host.check_command: muster-rauc check
    host.update_command: muster-rauc update
    host.commit_command: muster-rauc commit
