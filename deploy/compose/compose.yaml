# A web app that counts its visits in a database: `quorate up compose.yaml`.
name: visits

services:
  web:
    image: busybox
    init: true
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin && cd /www
        echo hello >index.html
        printf '%s\n' '#!/bin/sh' 'echo' 'echo visit $$(echo INCR visits | nc db 6379 | tr -cd 0-9)' >cgi-bin/visit
        chmod +x cgi-bin/visit
        exec httpd -f -p 8000
    ports: ["80:8000"]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      replicas: 2

  db:
    image: redis
    command: redis-server --dir /data --appendonly yes --protected-mode no
    volumes: ["data:/data"]
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 5s

volumes:
  data:
