name: front

services:
  proxy:
    image: nginx:debian
    restart: unless-stopped
    ports: ["80:80"]
    configs: [{source: nginx, target: /etc/nginx/nginx.conf}]
    networks: [shop]
    x-muster: {address: "${POS}"}
  broker:
    image: mosquitto:debian
    restart: unless-stopped
    configs: [{source: mosquitto, target: /mosquitto/config/mosquitto.conf}]
    networks: [shop]

configs:
  # nginx resolves `api` once, at its start.
  nginx:
    content: |
      pid /tmp/nginx.pid; error_log stderr; events {}
      http { access_log off; server { listen 80; location / { proxy_pass http://api; } } }
  mosquitto:
    content: |
      listener 1883
      allow_anonymous true
      user root

networks: {shop: {external: true}}
