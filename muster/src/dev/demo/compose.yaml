# The Compose stack of `muster dev --demo`. Its image has only this machine's shell, so the demo downloads nothing.
name: orders
services:
  # Notes an order every few seconds.
  till:
    image: shell:1.0
    init: true
    command: [sh, -c, 'while :; do echo "$$STORE" >> /data/orders; sleep "$$PAUSE"; done']
    environment:
      STORE: ${STORE}
      PAUSE: "2"
    volumes: ["data:/data"]
    healthcheck: {test: test -s /data/orders, interval: 2s, start_period: 10s}
  # Counts them.
  report:
    image: shell:1.0
    init: true
    command:
      - sh
      - -c
      - |
        while :; do
          count=0
          while read -r order; do count=$$((count + 1)); done < /data/orders
          echo "$$STORE, ring $$RING: $$count orders"
          sleep 5
        done
    environment:
      STORE: ${STORE}
      RING: ${RING}
    volumes: ["data:/data:ro"]
    depends_on:
      till: {condition: service_healthy}
volumes:
  data:
