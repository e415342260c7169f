name: back

x-health: &health {interval: 1s, timeout: 10s, retries: 120}

services:
  api:
    image: python:debian
    restart: unless-stopped
    init: true
    command: python3 /api.py
    environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: horse-battery}
    volumes: ["./api.py:/api.py:ro"]
    networks: [shop]
    healthcheck: {<<: *health, test: "wget -q -O /dev/null http://127.0.0.1/"}
    depends_on: {db: {condition: service_healthy}}
  db:
    image: postgres:debian
    restart: unless-stopped
    environment: {POSTGRES_PASSWORD: horse-battery}
    volumes: ["data:/var/lib/postgresql"]
    networks: [shop]
    healthcheck: {<<: *health, test: "pg_isready -h 127.0.0.1"}

volumes: {data: {}}
networks: {shop: {name: shop}}
