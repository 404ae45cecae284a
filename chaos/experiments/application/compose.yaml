# The application of the experiment `application`: a web service that stores rows in a database.
name: shop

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
        printf '%s\n' '#!/bin/sh' 'echo' 'echo SADD rows $$QUERY_STRING | timeout 3 nc db 6379 | grep -q ^:1 && echo stored' >cgi-bin/add
        chmod +x cgi-bin/add
        exec httpd -f -p 8000
    ports: ["80:8000"]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      replicas: 3

  db:
    image: redis
    command: redis-server --dir /data --appendonly yes --appendfsync always --protected-mode no
    volumes: ["data:/data"]
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 5s

volumes:
  data:
    # The experiment erases the nodes, which would hold the backups.
    labels: {quorate.backup.schedule: "off"}
