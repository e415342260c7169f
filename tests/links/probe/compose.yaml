# The stack of like_docker.py. Each service answers questions about its surroundings.
name: shop

x-probe: &probe
  image: python:debian
  command: [python3, -B, /probe.py]
  volumes: ["./probe.py:/probe.py:ro"]
  stop_grace_period: 3s

services:
  main:
    <<: *probe
    ports: ["${PORT}0:7000", "${PORT}0:7000/udp", "127.0.0.1:${PORT}1:7000", "${PORT}2:7999"]
    extra_hosts: ["host.docker.internal:host-gateway", "scale:192.168.1.9"]
    depends_on: [named]
  named:
    <<: *probe
    container_name: shop-till
    hostname: till
    networks: {default: {aliases: [register]}}
    restart: on-failure
    stop_signal: SIGQUIT
    working_dir: /work
    environment: {GREETING: "a $$b"}
  web_app:
    <<: *probe
    scale: 2
  limited:
    <<: *probe
    init: true
    read_only: true
    cap_drop: [NET_RAW, CHOWN]
    mem_limit: 96m
    cpus: 0.5
    pids_limit: 40
    shm_size: 8m
    tmpfs: ["/cache:size=1m"]
    ulimits: {nofile: {soft: 200, hard: 300}}
    sysctls: {net.core.somaxconn: 99}
  user:
    <<: *probe
    user: postgres
    stdin_open: true
    volumes: ["./probe.py:/probe.py:ro", "data:/data"]
  terminal:
    <<: *probe
    user: "1234"
    tty: true
  shell:
    image: python:debian
    command: [sh]
    tty: true
    stdin_open: true
    stop_grace_period: 1s
  inner:
    <<: *probe
    networks: [back]
  between:
    <<: *probe
    networks: [default, back]

networks:
  back: {internal: true}

volumes:
  data:
