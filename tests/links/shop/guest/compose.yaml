# It is no member of the network `shop`.
name: guest

services:
  guest:
    image: nginx:debian
    restart: unless-stopped
    init: true
    command: [busybox, sleep, "86400"]
    x-muster: {address: "${POS:-}"}
