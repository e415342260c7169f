# The stack of story::rehearsals. Its update puts a migration in place of the last comment.
name: readings
services:
  db:
    image: postgres:debian
    restart: always
    environment: {POSTGRES_PASSWORD: "${DB_PASSWORD}", PGHOST: /tmp}
    volumes: ["data:/var/lib/postgresql"]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s, retries: 60}
  till:
    image: python:debian
    restart: always
    command: [python3, /till.py]
    environment: {PGPASSWORD: "${DB_PASSWORD}", RELEASE: "${RELEASE}"}
    volumes: ["./till.py:/till.py:ro"]
    ports: ["127.0.0.1::80"]
    dns_opt: ["timeout:1", "attempts:1"]
    healthcheck: {test: wget -qO- http://127.0.0.1/, interval: 1s, retries: 60}
    depends_on: {db: {condition: service_healthy}}
    # MIGRATION
volumes: {data: {}}
